//! Imports the keys of a backup, for example to undo a deletion. The revision is not raised, so
//! running watches continue.

use std::path::Path;

use bytes::Bytes;
use paxosd_config::Env;
use paxosd_core::backup::Backup;
use paxosd_core::kv::{KeyRange, Store};

use super::Import;
use crate::args::ImportArgs;
use crate::output::exit::Failure;
use crate::output::progress::with_progress;
use crate::services::backup_file::{input, unusable};

pub(super) async fn import(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    let store = with_progress("reading the backup", None, || read(&args.file))?;
    let mut import = Import::new(args, env).await?;
    import.summary.revision = store.revision().get();
    let ttl = |id| i64::try_from(store.lease(id)?.ttl).ok();
    import.leases = store.leases().filter_map(|id| Some((id.get(), ttl(id)?))).collect();
    let all = KeyRange::prefix(Bytes::new());
    for entry in store.entries(&all, None).into_iter().flatten() {
        if import.selects(entry.key().as_bytes()) {
            import.take(entry.into()).await?;
        }
    }
    import.finish().await
}

/// Replays the backup `file`, and returns its final key-value store.
fn read(file: &Path) -> Result<Store, Failure> {
    let broken = |error| unusable(file, &error);
    let mut backup = Backup::open(input(file)?).map_err(broken)?;
    while backup.slots().map_err(broken)?.is_some() {}
    Ok(backup.log().store().clone())
}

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
use crate::services::backup_file::{open_file_or_stdin, unusable_backup_failure};

pub(super) async fn import_backup(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    let store = with_progress("reading the backup", None, || read_store_from_backup(&args.file))?;
    let mut import = Import::new(args, env).await?;
    import.summary.revision = store.revision().get();
    let ttl = |id| i64::try_from(store.lease(id)?.ttl).ok();
    import.lease_ttls = store.leases().filter_map(|id| Some((id.get(), ttl(id)?))).collect();
    let all = KeyRange::prefix(Bytes::new());
    for entry in store.entries(&all, None).into_iter().flatten() {
        if import.match_and_mark_prefixes(entry.key().as_bytes()) {
            import.import_or_defer_key(entry.into()).await?;
        }
    }
    import.finish().await
}

/// Replays the backup `file`, and returns its final key-value store.
fn read_store_from_backup(file: &Path) -> Result<Store, Failure> {
    let broken = |error| unusable_backup_failure(file, &error);
    let mut backup = Backup::open(open_file_or_stdin(file)?).map_err(broken)?;
    while backup.slots().map_err(broken)?.is_some() {}
    Ok(backup.log().store().clone())
}

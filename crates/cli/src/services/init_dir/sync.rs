//! Updates the machines in `admin/cluster.yaml` from the cluster's table of machines.
//!
//! A failure here never fails the command, which may already have changed the cluster. The user
//! gets a warning, and the next command tries again.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use paxosd_config::{Config, Env};
use paxosd_storage::Replacement;
use paxosd_storage::member_table::TableEpoch;

use super::merge::{Baseline, Merge};
use super::{CONFIG_FILE, InitDir, UNFINISHED_ADD_MARKER_FILE};
use crate::connect::config::cluster_file;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::files::write_private_file;
use crate::services::member_calls::read_table;

/// The file in `admin` that stores the `Baseline`.
const BASELINE_FILE: &str = "last-table.json";

/// Brings the directory of `paxosd init` up to date, if `flag` (the value of `--config`) or `env`
/// names its `admin/cluster.yaml`. Any other configuration file is left alone. The table of
/// machines is read from `proposers`.
pub(crate) async fn update_admin_file(flag: Option<&Path>, proposers: &[Endpoint], env: &Env) {
    let file = cluster_file(flag, env).filter(|file| file.ends_with(CONFIG_FILE));
    let Some(dir) = file.and_then(|file| InitDir::of_admin_file(&file)) else { return };
    let _lock = dir.lock();
    dir.replace_copies_with_links();
    if let Err(failure) = dir.follow_table(proposers, env).await {
        let file = dir.admin_file(CONFIG_FILE);
        output::print_to_stderr(&format!("warning: {} may be outdated: {failure}", file.display()));
    }
}

impl InitDir {
    /// Reads the table of machines from `proposers`, updates the administrator's file, and prints
    /// what has changed. Does nothing if the cluster has no table. Fails if the table cannot be
    /// read. The caller must hold the lock.
    pub(crate) async fn follow_table(
        &self,
        proposers: &[Endpoint],
        env: &Env,
    ) -> Result<(), Failure> {
        // A repeated `init` recognizes the machine of its first attempt by the unchanged file.
        let marker = self.admin_file(UNFINISHED_ADD_MARKER_FILE);
        if marker.exists() {
            return Err(Failure::new(Exit::Refused, "the last `init` has not finished")
                .hint(format!("run it again; to give it up, delete {}", marker.display())));
        }
        let client = self.client(&self.load_config()?, env)?;
        if let Some(epoch) = read_table(&client, proposers).await? {
            // Load the file again, because the user may have saved it in the meantime.
            self.merge_table(&self.load_config()?, &epoch);
        }
        Ok(())
    }

    /// Whether the machine `name` has lost its line because it left the cluster, and
    /// `init --replace` has not named it since.
    pub(crate) fn has_departed(&self, name: &str) -> bool {
        self.load_baseline().is_some_and(|baseline| baseline.departed.contains(name))
    }

    /// Records that `paxosd init` has written `config` for a new cluster.
    pub(crate) fn record_new_cluster(&self, config: &Config) -> Result<(), Failure> {
        self.store_baseline(&Baseline::of_file(config))
    }

    /// Records that `paxosd init` has changed the administrator's file from `old` to `new`, in
    /// order to add machines or to replace the machine `replaced`. `has_accepted` says whether the
    /// cluster has made the same change.
    pub(crate) fn record_added_machines(
        &self,
        old: &Config,
        new: &Config,
        replaced: Option<&str>,
        has_accepted: bool,
    ) -> Result<(), Failure> {
        let mut baseline = self.load_baseline().unwrap_or_else(|| Baseline::of_file(old));
        baseline.record_init(old, new, has_accepted);
        baseline.departed.retain(|name| Some(name.as_str()) != replaced);
        self.store_baseline(&baseline)
    }

    /// Makes the file, whose content is `config`, follow the table in `epoch`, and prints the
    /// outcome.
    fn merge_table(&self, config: &Config, epoch: &TableEpoch) {
        // A table cannot describe machines whose nodes have their own ports.
        if config.lines().is_none() {
            return;
        }
        let (table, number) = (epoch.table(), epoch.epoch().number());
        let baseline =
            self.load_baseline().unwrap_or_else(|| Baseline::guess(config, table, number));
        let merge = baseline.merge(config, table, number);
        let file = self.admin_file(CONFIG_FILE);
        let file = file.display();
        let changes: Vec<String> =
            merge.changes.iter().map(|change| format!("\n  {change}")).collect();
        let changes = changes.concat();
        if let Err(why) = self.rewrite_config(config, &merge) {
            return output::print_to_stderr(&format!(
                "warning: {file} is outdated, and cannot be changed: {why}\nIt needs:{changes}\n  \
                 hint: correct that and run `paxosd members`, before you install the file anywhere"
            ));
        }
        if !changes.is_empty() {
            output::print_to_stderr(&format!("{file} now follows the cluster:{changes}"));
        }
        if !merge.edited.is_empty() {
            output::print_to_stderr(&format!(
                "{file} keeps your edits that the cluster does not have: {}",
                merge.edited.join(", ")
            ));
        }
        // The baseline is stored last. If that fails, the next command finds that the file already
        // agrees with the table.
        if let Err(failure) = self.store_baseline(&merge.baseline) {
            output::print_to_stderr(&format!("warning: {failure}"));
        }
    }

    /// Writes the changes of `merge` into the administrator's file, and into the copies that the
    /// machines' directories have of it. A copy that differs may be the file of a running node, so
    /// it is left alone.
    fn rewrite_config(&self, config: &Config, merge: &Merge) -> Result<(), String> {
        if merge.is_empty() {
            return Ok(());
        }
        let file = self.admin_file(CONFIG_FILE);
        let new = merge.apply(&file.display().to_string(), config)?;
        replace_content(&file, new.text()).map_err(|error| error.to_string())?;
        for copy in self.machine_dirs().iter().map(|dir| dir.join(CONFIG_FILE)) {
            if fs::read_to_string(&copy).is_ok_and(|text| text == config.text())
                && let Err(error) = replace_content(&copy, new.text())
            {
                output::print_to_stderr(&format!(
                    "warning: {} is outdated, and cannot be changed: {error}",
                    copy.display()
                ));
            }
        }
        Ok(())
    }

    fn load_config(&self) -> Result<Config, Failure> {
        Ok(Config::load(&self.admin_file(CONFIG_FILE), &Env::new())?)
    }

    /// Returns the stored baseline, or `None` if it is missing or damaged.
    fn load_baseline(&self) -> Option<Baseline> {
        serde_json::from_slice(&fs::read(self.admin_file(BASELINE_FILE)).ok()?).ok()
    }

    fn store_baseline(&self, baseline: &Baseline) -> Result<(), Failure> {
        if self.load_baseline().as_ref() == Some(baseline) {
            return Ok(());
        }
        let json = format!("{:#}\n", serde_json::json!(baseline));
        write_private_file(&self.admin(), BASELINE_FILE, &json)
    }
}

/// Atomically replaces the content of `file`, and keeps its owner and permissions. Fails for a
/// read-only file, and for a link, which may lead to the file of a node.
fn replace_content(file: &Path, text: &str) -> io::Result<()> {
    let old = fs::symlink_metadata(file)?;
    if old.is_symlink() {
        return Err(io::Error::other("it is a link"));
    }
    if old.permissions().readonly() {
        return Err(io::Error::other("it is read-only"));
    }
    let mut new = Replacement::private(file)?;
    // Only root may give a file away. Under `sudo`, the file must stay readable for its owner.
    fchown(&new.file, Some(old.uid()), Some(old.gid())).ok();
    new.file.set_permissions(old.permissions())?;
    new.file.write_all(text.as_bytes())?;
    new.finish()
}

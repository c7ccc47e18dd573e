//! The local member table ([`LocalMemberTable`]), which the nodes of a machine share.
//!
//! The nodes' configuration lists the machines of this table instead of those in the file. So
//! dialling, certificate checks and admission all follow the table.

use paxosd_config::{Config, MachineConfig, NodeConfig};
use paxosd_core::paxos::machines::{File, LocalMemberTable};
use paxosd_core::types::{Epoch, Role};
use paxosd_storage::{DiskError, member_table};
use tokio::sync::watch;

use super::Shared;

/// A machine's local copy of the cluster's table of machines. It is `None` until the first request
/// that changes the members has created that table.
pub(crate) type SharedMemberTable = watch::Sender<Option<LocalMemberTable>>;

/// Reads the local member table of `machine` from disk, and applies any edits that were made to the
/// configuration file while the machine was down. Blocks.
pub(super) fn load(config: &Config, machine: &MachineConfig) -> SharedMemberTable {
    let mut stored =
        member_table::load(&config.member_table_file(&machine.name)).filter(|member_table| {
            member_table.epoch().cluster == config.cluster.name
                && member_table.own().number == machine.number()
        });
    if let Some(member_table) = &mut stored {
        record_file_edits(member_table, config);
    }
    watch::Sender::new(stored)
}

/// Fails if a newer binary wrote the stored table of the machine on which `node` runs. Blocks.
pub(super) fn check_not_newer(config: &Config, node: &NodeConfig) -> Result<(), DiskError> {
    let Some(machine) = config.sharing_machine(&node.name) else { return Ok(()) };
    member_table::check_not_newer(&config.member_table_file(&machine.name))
}

/// Returns the configuration `file` with its machines replaced by those of `member_table`. Returns
/// `file` unchanged if there is no table, or if this machine needs a line and `file` has none.
#[must_use]
pub fn applied(file: &Config, member_table: Option<&LocalMemberTable>) -> Config {
    let is_listed = |table: &&LocalMemberTable| {
        file.lines().is_some_and(|lines| {
            table.needs_no_own_line() || lines.iter().any(|line| line.number == table.own().number)
        })
    };
    member_table
        .filter(is_listed)
        .map_or_else(|| file.clone(), |table| file.with_machines(&table.machines()))
}

/// Returns the configuration `file` with a line for the machine `name`, if `file` lacks that
/// machine and may simply be older than it. The line comes from the machine's stored table. Blocks.
///
/// If such a machine did not start, the other machines would take it for lost, and their copies of
/// the same old file would remove it.
#[must_use]
pub fn with_stored_machine(file: &Config, name: &str) -> Option<Config> {
    let mut lines = file.lines().filter(|_| file.machine(name).is_none())?;
    let stored = member_table::load(&file.member_table_file(name))?;
    let is_member = stored.needs_no_own_line()
        && stored.epoch().cluster == file.cluster.name
        && member_table::has_data(&file.data_dir, stored.own().number);
    lines.push(stored.own().clone());
    (is_member && file.error_with_machines(&lines).is_none()).then(|| file.with_machines(&lines))
}

/// Compares the machines in the configuration `file` with `member_table`, and records the
/// differences there as the operator's edits. Skips the file of `paxosd etcd`, which is generated
/// from the table and so contains no edits.
fn record_file_edits(member_table: &mut LocalMemberTable, file: &Config) {
    let is_ours = file.cluster.name == member_table.epoch().cluster && !file.is_from_flags();
    if let Some(lines) = file.lines().filter(|_| is_ours) {
        member_table.on_file(&File { lines, replaced: file.replaced_machines() });
    }
}

impl Shared {
    /// Returns a copy of the local member table, or `None` if the cluster has no table of machines.
    pub fn member_table(&self) -> Option<LocalMemberTable> {
        self.member_table.borrow().clone()
    }

    /// Updates the local member table from `epoch`, if that epoch is newer. The caller must know
    /// that this cluster has really entered `epoch`.
    pub fn take_table(&self, epoch: &Epoch) {
        let config = self.config();
        let first = || {
            LocalMemberTable::new(
                epoch.clone(),
                config.machine_of(&self.me.name)?.line()?,
                &config.lines()?,
            )
        };
        self.change_member_table(|member_table| match member_table {
            Some(member_table) if member_table.epoch().id().shares_cluster(&epoch.id()) => {
                member_table.on_epoch(epoch);
            }
            // There is no table of machines yet, or it belongs to the cluster from before a
            // restore. Build a new one from `epoch` and the configuration file.
            Some(_) | None => *member_table = first(),
        });
        self.update_membership_state(|life, own| life.on_epoch(own, epoch));
    }

    /// Returns a copy of this machine's table of machines with the edits in the configuration
    /// `file` recorded. Does not change the table in use.
    pub(super) fn member_table_after_edits(&self, file: &Config) -> Option<LocalMemberTable> {
        let mut member_table = self.member_table()?;
        record_file_edits(&mut member_table, file);
        Some(member_table)
    }

    /// Records the edits in a changed configuration file in this machine's table of machines. Only
    /// the machine's proposer does so, because several nodes could record the file's versions out
    /// of order.
    pub(super) fn record_file_edits(&self, file: &Config) {
        if self.me.role == Role::Proposer {
            self.change_existing_member_table(|member_table| record_file_edits(member_table, file));
        }
    }

    /// Like [`Shared::change_member_table`], but does nothing if the cluster has no table.
    pub(super) fn change_existing_member_table(&self, change: impl FnOnce(&mut LocalMemberTable)) {
        self.change_member_table(|member_table| {
            if let Some(member_table) = member_table {
                change(member_table);
            }
        });
    }

    /// Applies `change` to the local member table, and notifies subscribers if the table has
    /// changed.
    pub(super) fn change_member_table(&self, change: impl FnOnce(&mut Option<LocalMemberTable>)) {
        self.member_table.send_if_modified(|member_table| {
            let before = member_table.clone();
            change(member_table);
            *member_table != before
        });
    }
}

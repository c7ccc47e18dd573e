//! The [`Roster`] that the nodes of a machine share. Their configuration has its machines in place
//! of those of the file, so dialling, certificates and admission all follow it.

use paxosd_config::{Config, MachineConfig};
use paxosd_core::paxos::machines::{File, Roster};
use paxosd_core::types::{Ballot, Epoch, Role};
use paxosd_storage::roster;
use tokio::sync::watch;

use super::Shared;

/// Empty until a call has made the cluster's table of machines.
pub(crate) type SharedRoster = watch::Sender<Option<Roster>>;

/// Reads the roster of `machine`. Its file may have changed while it was down. Blocks.
pub(super) fn load(config: &Config, machine: &MachineConfig) -> SharedRoster {
    let mut stored = roster::load(&config.roster_file(&machine.name)).filter(|it| {
        it.epoch().cluster == config.cluster.name && it.own().number == machine.number()
    });
    if let Some(roster) = &mut stored {
        note_file(roster, config);
    }
    watch::Sender::new(stored)
}

/// `file` with the machines of `roster`, unless it lacks this machine.
#[must_use]
pub fn applied(file: &Config, roster: Option<&Roster>) -> Config {
    let is_listed = |it: &&Roster| {
        file.lines().into_iter().flatten().any(|line| line.number == it.own().number)
    };
    roster.filter(is_listed).map_or_else(|| file.clone(), |it| file.with_machines(&it.machines()))
}

/// `paxosd etcd` writes its file from the roster, so that file has no edits.
fn note_file(roster: &mut Roster, file: &Config) {
    let is_ours = file.cluster.name == roster.epoch().cluster && !file.is_from_flags();
    if let Some(lines) = file.lines().filter(|_| is_ours) {
        roster.on_file(&File { lines, replaced: file.replaced_machines() });
    }
}

impl Shared {
    /// A copy of the roster, if the cluster has a table.
    #[doc(hidden)]
    pub fn roster(&self) -> Option<Roster> {
        self.roster.borrow().clone()
    }

    /// Whether the leader with `ballot`, or a later one, has sealed the newest table.
    pub(super) fn has_sealed(&self, ballot: Ballot) -> bool {
        self.roster
            .borrow()
            .as_ref()
            .and_then(|it| it.epoch().succession)
            .is_some_and(|it| it.ballot >= ballot)
    }

    /// Takes the table of `epoch`, if it is news. The epoch must have begun in this cluster.
    #[doc(hidden)]
    pub fn take_table(&self, epoch: &Epoch) {
        let config = self.config();
        let first = || {
            Roster::new(epoch.clone(), config.machine_of(&self.me.name)?.line()?, &config.lines()?)
        };
        self.change_roster(|roster| match roster {
            Some(roster) if roster.epoch().id().shares_cluster(&epoch.id()) => {
                roster.on_epoch(epoch);
            }
            // A restored cluster begins with its file.
            Some(_) | None => *roster = first(),
        });
        self.change_life(|life, own| life.on_epoch(own, epoch));
    }

    /// The roster as it will be if the node accepts `file`.
    pub(super) fn roster_with(&self, file: &Config) -> Option<Roster> {
        let mut roster = self.roster()?;
        note_file(&mut roster, file);
        Some(roster)
    }

    /// The file has changed. Only one node tells the roster, so versions keep their order.
    pub(super) fn note_file(&self, file: &Config) {
        if self.me.role == Role::Proposer {
            self.change_roster(|roster| roster.iter_mut().for_each(|it| note_file(it, file)));
        }
    }

    pub(super) fn change_roster(&self, change: impl FnOnce(&mut Option<Roster>)) {
        self.roster.send_if_modified(|roster| {
            let before = roster.clone();
            change(roster);
            *roster != before
        });
    }
}

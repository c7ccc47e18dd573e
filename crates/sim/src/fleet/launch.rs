//! Starts a machine of a fleet as the command line does: gathers the facts, and carries out the
//! core's decision.

use paxosd_core::paxos::machines::{
    Directory, Intent, List, NamedAddress, Order, Peers, SecondClusterCheck, Start, StartRefusal,
    is_address_of_another,
};
use paxosd_core::types::machines::{Machine, PeerAddress};

use super::operator::table;
use super::{Computer, Fleet};

/// What the operator says at a start.
pub(super) struct Flags {
    pub(super) name: String,
    pub(super) address: PeerAddress,
    pub(super) list: Vec<NamedAddress>,
    pub(super) intent: Intent,
    /// Whether the process is killed while it waits for its peers.
    pub(super) is_interrupted: bool,
}

impl Flags {
    pub(super) fn new(own: &Machine, listed: &[Machine]) -> Self {
        let ((name, address), list) = (named(own), listed.iter().map(named).collect());
        Self { name, address, list, intent: Intent::New, is_interrupted: false }
    }
}

impl Fleet {
    /// Stops the machine, and starts it with `flags`.
    pub(super) fn launch(&mut self, number: u64, flags: &Flags) -> Result<(), StartRefusal> {
        self.crash(number, None);
        self.computer(number).checks.listed_peers.clear();
        let (directory, order) = self.computer(number).facts(flags);
        let (mut peers, mut entry) = (Peers::NotAsked, None);
        loop {
            let (now, computer) = (self.now, self.computer(number));
            match Start::decide(directory, order, peers) {
                Start::Refuse(why) => return Err(why),
                // The strangers of a list do not exist.
                Start::Ask if directory.has_data() => peers = Peers::Silent,
                Start::Ask => {
                    computer.is_joining = true;
                    if flags.is_interrupted {
                        return Ok(());
                    }
                    entry = table(&self.read()).at(&flags.address).cloned();
                    peers = if entry.is_some() { Peers::Listed } else { Peers::NotListed };
                }
                Start::Join => {
                    self.join(&entry.expect("a machine joins where it is listed"));
                    return Ok(());
                }
                Start::Form => {
                    assert!(order.list == List::Alone, "a machine that was joining forms nothing");
                    (computer.file, computer.member_table) = (vec![computer.own.clone()], None);
                    (computer.is_apart, computer.starts_at) = (true, Some(now));
                    computer.checks.stored = SecondClusterCheck::without_data(true, true);
                    return Ok(());
                }
                Start::Resume => {
                    computer.follow(flags);
                    computer.starts_at = Some(now);
                    return Ok(());
                }
                Start::ResumeAndAsk => {
                    let others = flags.list.iter().filter(|(name, _)| *name != flags.name);
                    computer.checks.listed_peers = others.map(|(_, peer)| peer.clone()).collect();
                    computer.starts_at = Some(now);
                    return Ok(());
                }
            }
        }
    }
}

impl Computer {
    fn facts(&self, flags: &Flags) -> (Directory, Order) {
        let mut others = self.machines();
        others.retain(|it| it.number != self.own.number);
        let others: Vec<_> = others.iter().map(named).collect();
        let directory = match (self.voted_in > 0, &self.member_table) {
            (true, Some(it)) if it.table().has_removed(self.own.number) => Directory::Removed,
            (true, None) if others.is_empty() => Directory::LoneMember,
            (true, _) => Directory::Member,
            (false, _) if self.is_joining => Directory::Joining,
            (false, Some(_)) if !others.is_empty() => Directory::Wiped,
            (false, _) => Directory::Empty,
        };
        let mut listed = flags.list.iter().filter(|(name, _)| *name != flags.name);
        let list = match listed.clone().next() {
            None => List::Alone,
            Some(_) if listed.all(|it| others.contains(it)) => List::Others,
            Some(_) => List::Strangers,
        };
        let has_address_of_another =
            is_address_of_another((&named(&self.own), &others), &flags.address, &flags.list);
        (directory, Order { intent: flags.intent, list, has_address_of_another })
    }

    fn follow(&mut self, flags: &Flags) {
        self.own.address = flags.address.clone();
        let member_table = self.member_table.as_mut().expect("a call has made the table");
        if member_table.on_list(&flags.name, &self.last_list, &flags.list).is_some() {
            self.last_list.clone_from(&flags.list);
        }
    }
}

fn named(machine: &Machine) -> NamedAddress {
    (machine.etcd_name().to_owned(), machine.address.clone())
}

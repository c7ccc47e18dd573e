//! A machine that is alone checks for another cluster: what the daemon does for that, and the
//! directed cases.

use std::time::Duration;

use paxosd_core::paxos::machines::{Intent, Life, PeerCluster, SecondClusterCheck};
use paxosd_core::types::Instant;
use paxosd_core::types::machines::PeerAddress;

use super::launch::Flags;
use super::mishaps::alone;
use super::{Computer, Fleet, address, group, line};

/// Enough for a lone machine to form a cluster, to listen, and to write.
const A_WHILE: Duration = Duration::from_secs(4);

/// What a machine keeps for the checks of [`Life`].
#[derive(Default)]
pub(super) struct LoneChecks {
    /// The marker files on its disk.
    pub(super) stored: SecondClusterCheck,
    /// The peers that its flags tell it to join, although it is the only member.
    pub(super) listed_peers: Vec<PeerAddress>,
    listens_until: Instant,
}

impl LoneChecks {
    /// Returns the state of a process that starts `now`.
    pub(super) fn start(&mut self, now: Instant) -> Life {
        self.listens_until = now + SecondClusterCheck::LISTEN_TIME;
        Life::at_start(self.stored, !self.listed_peers.is_empty())
    }
}

impl Fleet {
    /// Tells a running machine the time and the responses of its listed peers. Stores its state.
    pub(super) fn run_lone_checks(&mut self, number: u64) -> Option<()> {
        let from = self.computers.get(&number).filter(|computer| !computer.nodes.is_empty())?;
        let peers = from.checks.listed_peers.iter();
        let reached: Vec<_> =
            peers.filter_map(|peer| Some(self.dial(from, peer)?.own.number)).collect();
        let responses: Vec<_> =
            reached.into_iter().filter_map(|peer| self.computer(peer).cluster()).collect();
        let now = self.now;
        let Computer { life, checks, .. } = self.computer(number);
        if now >= checks.listens_until {
            life.on_listened();
        }
        checks.stored = life.second_cluster_check();
        if life.on_listed_peers(&responses).is_err() {
            self.crash(number, None);
        }
        Some(())
    }

    /// Returns a cluster that has grown from one machine to three. The first machine has lost its
    /// disk, and is starting alone. The fleet fails if that machine ever confirms a write.
    fn with_wiped_first_machine() -> Self {
        let mut fleet = Self::new(1, 1);
        for _ in 0..2 {
            fleet.add(None);
            fleet.check();
        }
        let own = fleet.computer(1).own.clone();
        fleet.give_empty_disks(&own);
        fleet.launch(1, &alone(&own)).expect("an empty machine forms a cluster");
        fleet
    }

    /// Restarts the only machine with a list of three, and tells it to join them.
    fn restart_with_longer_list(&mut self) {
        let all = [1, 2, 3].map(|number| line(number, group(number - 1), address(number)));
        let flags = Flags { intent: Intent::JoinByCall, ..Flags::new(&all[0], &all) };
        assert!(self.launch(1, &flags).is_ok(), "a member with data starts with any list");
        self.pass(A_WHILE);
    }

    /// Lets the second machine of that list form a cluster of its own.
    fn form_cluster_at_listed_address(&mut self) {
        let own = line(2, group(1), address(2));
        self.give_empty_disks(&own);
        self.launch(2, &alone(&own)).expect("an empty machine forms a cluster");
        self.pass(A_WHILE);
    }
}

impl Computer {
    /// Returns this machine's response to a peer that asks for its cluster.
    fn cluster(&self) -> Option<PeerCluster> {
        let founded = self.proposer_epoch()?.id().founded;
        Some(PeerCluster { address: self.own.address.clone(), founded })
    }
}

/// The machine is cut off for a moment, and restarts before it has listened long enough.
pub(crate) fn a_wiped_first_machine_listens_before_it_serves() {
    let mut fleet = Fleet::with_wiped_first_machine();
    let moment = SecondClusterCheck::LISTEN_TIME * 2 / 3;
    fleet.computer(1).cut_until = fleet.now + moment * 2;
    fleet.keep_writing_at(1, moment);
    fleet.crash(1, Some(fleet.now));
    fleet.keep_writing_at(1, A_WHILE);
}

/// The old members are down when the machine restarts.
pub(crate) fn a_second_cluster_remembers_its_refusal() {
    let mut fleet = Fleet::with_wiped_first_machine();
    fleet.keep_writing_at(1, A_WHILE);
    for number in [2, 3] {
        fleet.crash(number, None);
    }
    fleet.crash(1, Some(fleet.now));
    fleet.keep_writing_at(1, A_WHILE);
}

pub(crate) fn a_lone_member_starts_with_a_longer_list_and_grows() {
    let mut fleet = Fleet::new(1, 1);
    fleet.restart_with_longer_list();
    fleet.write();
    fleet.add(None);
    fleet.check();
}

pub(crate) fn a_lone_member_does_not_start_beside_a_listed_cluster() {
    let mut fleet = Fleet::new(1, 1);
    fleet.form_cluster_at_listed_address();
    fleet.restart_with_longer_list();
    assert!(fleet.computer(1).nodes.is_empty(), "a lone member does not join another cluster");
}

pub(crate) fn a_lone_member_keeps_asking_its_listed_peers() {
    let mut fleet = Fleet::new(1, 1);
    fleet.restart_with_longer_list();
    fleet.form_cluster_at_listed_address();
    let first = fleet.computer(1);
    let is_up_and_refuses = !first.nodes.is_empty() && first.life.refusal().is_some();
    assert!(is_up_and_refuses, "a lone member serves nobody beside a listed cluster");
}

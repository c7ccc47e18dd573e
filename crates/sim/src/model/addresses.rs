//! Directed cases in which machines fail or are replaced, and their addresses are used again. Each
//! machine is an acceptor and a client that gossip.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU16;
use std::time::Duration;

use paxosd_core::gossip::{Address, Effect, Gossip, GossipConfig, Input, Member, Seed, Ticket};
use paxosd_core::types::{AcceptorId, Epoch, Instant, NodeId, Role, Slot, Succession};

use super::directed::ballot;
use super::ground;

/// A machine: its number, and that of its host.
type Machine = (u8, u8);

/// Machines are installed again in turn with one spare host. Each still runs when it leaves the
/// file.
pub(super) fn a_former_node_is_not_called_at_its_address() {
    let mut file = vec![(1, 1), (2, 2), (3, 3)];
    let (mut site, mut spare) = (Site::of(&file), 4);
    for number in 4..=8 {
        let old = file.remove(0);
        file.push((number, spare));
        site.start((number, spare), &file);
        site.give(&file);
        site.run();
        assert!(!site.calls_twice(), "two nodes are called at one address");
        site.stop(old);
        spare = old.1;
    }
}

/// Machine 4 replaces machine 3, which runs on. Later the file lists machine 3 again.
pub(super) fn a_machine_is_out_when_it_is_neither_listed_nor_a_member() {
    let (before, after) = ([(1, 1), (2, 2), (3, 3)], [(1, 1), (2, 2), (4, 4)]);
    let mut site = Site::of(&before);
    site.begin(1, &before);
    site.start((4, 4), &after);
    site.give(&after);
    site.close();
    site.run();
    assert_eq!(site.admit(&after, (3, 3)), [true; 12], "a member is shut out");
    site.begin(2, &after);
    site.run();
    assert_eq!(site.admit(&after, (3, 3)), [false; 12], "a removed machine takes part");
    site.give(&[(1, 1), (2, 2), (3, 3), (4, 4)]);
    site.run();
    assert_eq!(site.admit(&after, (3, 3)), [true; 12], "a listed machine is shut out");
}

pub(super) fn a_silent_machine_does_not_multiply_the_gossip_of_the_others() {
    let mut site = Site::of(&[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]);
    site.share_processes();
    let calm = site.run();
    site.stop((5, 5));
    site.run();
    assert!(site.run() <= 2 * calm, "gossip grows when news is late");
}

/// The nodes that run, by their addresses.
struct Site {
    now: Instant,
    nodes: BTreeMap<Address, (Machine, Gossip)>,
}

impl Site {
    fn of(file: &[Machine]) -> Self {
        let mut site = Self { now: Instant::default(), nodes: BTreeMap::new() };
        for machine in file {
            site.start(*machine, file);
        }
        site.run();
        site
    }

    fn start(&mut self, machine: Machine, file: &[Machine]) {
        for me in nodes_of(machine) {
            let (address, seed) = (me.address.clone(), [me.id.get(); 32]);
            let incarnation = u64::try_from(self.now.since(Instant::default()).as_millis());
            let incarnation = incarnation.expect("a case is short") + 1;
            let gossip = Gossip::new(self.now, config(), me, incarnation, &seeds(file), seed);
            self.nodes.insert(address, (machine, gossip.expect("the file is valid")));
        }
    }

    /// From now on, the nodes of each machine run in one process.
    fn share_processes(&mut self) {
        for (address, (machine, gossip)) in std::mem::take(&mut self.nodes) {
            let others = nodes_of(machine).into_iter().filter(|it| it.address != address);
            let gossip = gossip.with_neighbours(others.map(|it| it.id).collect());
            self.nodes.insert(address, (machine, gossip));
        }
    }

    fn close(&mut self) {
        self.nodes.values_mut().for_each(|(_, gossip)| gossip.set_closed(true));
    }

    /// Tells the acceptors of the `members` that their epoch has begun.
    fn begin(&mut self, number: u64, members: &[Machine]) {
        let acceptors = members.iter().map(|machine| nodes_of(*machine)).map(|[it, _]| it);
        let named = acceptors.clone().map(|it| (AcceptorId(it.id), ground::directory(0)));
        let (founded, seal) = (ground::epoch().digest(), Slot::new(number));
        let succession = Some(Succession { number, founded, seal, ballot: ballot(1), file: None });
        let epoch = Epoch {
            acceptors: named.collect(),
            learners: [].into(),
            succession,
            ..ground::epoch()
        };
        for acceptor in acceptors {
            let (_, gossip) = self.nodes.get_mut(&acceptor.address).expect("it runs");
            gossip.set_epoch(&epoch);
        }
    }

    /// For each node of the `machines`, whether it admits and knows each node of `other`.
    fn admit(&self, machines: &[Machine], other: Machine) -> Vec<bool> {
        let nodes = self.nodes.values().filter(|(machine, _)| machines.contains(machine));
        let verdicts = nodes.flat_map(|(_, gossip)| {
            nodes_of(other).map(|node| {
                let is_known = gossip.members().any(|(it, _)| it.id == node.id);
                assert!(gossip.admitted().contains(node.id) || !is_known, "an outsider is known");
                is_known
            })
        });
        verdicts.collect()
    }

    fn stop(&mut self, machine: Machine) {
        self.nodes.retain(|_, (its, _)| *its != machine);
    }

    /// Gives `file` to the machines that it lists. The others would refuse it.
    fn give(&mut self, file: &[Machine]) {
        for (_, gossip) in self.nodes.values_mut().filter(|(machine, _)| file.contains(machine)) {
            gossip.reconfigure(self.now, config(), &seeds(file), &mut Vec::new());
        }
    }

    /// Lets so much time pass that all news has spread, and silent nodes count as dead. Returns how
    /// many requests have reached another machine.
    fn run(&mut self) -> usize {
        let mut requests = 0;
        for _ in 0..100 {
            self.now = self.now + Duration::from_millis(100);
            let mut effects = VecDeque::new();
            for (address, (_, gossip)) in &mut self.nodes {
                let mut out = Vec::new();
                gossip.tick(self.now, &mut out);
                effects.extend(out.into_iter().map(|effect| (address.clone(), effect)));
            }
            while let Some((from, effect)) = effects.pop_front() {
                let Effect::Exchange { to, request } = effect else { continue };
                requests += usize::from(to.host != from.host && self.nodes.contains_key(&to));
                let asked = self.step(&to, Input::Asked { ticket: Ticket(0), message: request });
                let end = match asked.into_iter().last() {
                    Some(Effect::Reply { answer: Ok(reply), .. }) => Input::Answered { to, reply },
                    Some(_) | None => Input::Failed { to },
                };
                effects.extend(self.step(&from, end).into_iter().map(|it| (from.clone(), it)));
            }
        }
        requests
    }

    fn step(&mut self, at: &Address, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        if let Some((_, gossip)) = self.nodes.get_mut(at) {
            gossip.step(self.now, input, &mut out);
        }
        out
    }

    /// Whether a node of the newest machines knows two nodes with one address.
    fn calls_twice(&self) -> bool {
        let oldest = self.nodes.values().map(|(machine, _)| *machine).min();
        self.nodes.values().filter(|(machine, _)| Some(*machine) != oldest).any(|(_, gossip)| {
            let addresses: BTreeSet<_> = gossip.members().map(|(it, _)| &it.address).collect();
            addresses.len() < gossip.members().count()
        })
    }
}

fn config() -> GossipConfig {
    GossipConfig::new("model")
}

fn nodes_of((number, host): Machine) -> [Member; 2] {
    [(Role::Acceptor, 1), (Role::Client, 2)].map(|(role, place): (Role, u8)| Member {
        id: NodeId::new((2 * number + place).into()).expect("there are few machines"),
        role,
        address: Address {
            host: format!("host{host}").parse().expect("it is a name"),
            port: NonZeroU16::new(place.into()).expect("it is not 0"),
        },
        monitor_port: None,
    })
}

fn seeds(file: &[Machine]) -> Vec<Seed> {
    let nodes = file.iter().copied().flat_map(nodes_of);
    nodes.map(|it| Seed { id: Some(it.id), role: Some(it.role), address: it.address }).collect()
}

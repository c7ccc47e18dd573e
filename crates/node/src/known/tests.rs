//! Tests of which names and ids a node considers taken.

use std::num::NonZeroU16;

use paxosd_config::{Env, KnownCluster};
use paxosd_core::gossip::{Address, Member};

use super::*;

const FILE: &str = "\
nodes:
  - {name: p1, id: 1, role: proposer, host: p1, api_port: 1, monitor_port: 2}
  - {name: a1, id: 2, role: acceptor, host: a1, api_port: 1, monitor_port: 2}
  - {name: a2, id: 3, role: acceptor, host: a2, api_port: 1, monitor_port: 2}
  - {name: l1, id: 4, role: learner, host: l1, api_port: 1, monitor_port: 2}
  - {name: c1, id: 5, role: client, host: c1, api_port: 1, monitor_port: 2}
";

/// The published members of the first epoch: the ids 2, 3 and 4.
const MEMBERS: &str = "1 1c";

#[test]
fn nothing_is_fixed_before_the_cluster_is_formed() {
    let mut view = view_of(FILE);
    for node in &mut view.nodes {
        node.metadata.remove("members");
    }
    let observed = observed(&view, FILE);
    assert!(accepts(&observed, &FILE.replace("c1", "c2")));
    assert_eq!(observed.limits, None);
}

#[test]
fn the_limits_come_from_the_members_and_not_from_the_file() {
    let limits = LogLimits { idempotency_window: 7, session_window: 8, sessions_max: 9 };
    let mut view = view_of(FILE);
    set(node(&mut view, 2), LIMITS_GOSSIP_KEY, &format_limits(limits));
    assert_eq!(observed(&view, FILE).limits, Some(limits));
}

#[test]
fn a_member_keeps_its_name_while_it_is_down_and_an_empty_node_uses_its_id() {
    let renamed = FILE.replace("a2", "a9");
    let mut view = view_of(FILE);
    let mut observed = observed(&view, FILE);
    set(node(&mut view, 3), NAME_GOSSIP_KEY, "a9");
    set(node(&mut view, 3), VOTING_GOSSIP_KEY, "false");
    observe_for_long(&mut observed, &view, FILE);
    assert!(!accepts(&observed, &renamed));

    // The directory was renamed too, so the acceptor votes under its new name.
    set(node(&mut view, 3), VOTING_GOSSIP_KEY, "true");
    observe_for_long(&mut observed, &view, FILE);
    assert!(accepts(&observed, &renamed));
}

#[test]
fn the_id_of_a_former_member_is_free() {
    let mut view = view_of(FILE);
    let mut observed = observed(&view, FILE);
    node(&mut view, 3).state = State::Dead;
    observed.observe(&view, &parse(FILE));
    assert!(!accepts(&observed, &FILE.replace("a2", "a9")));
    set(node(&mut view, 2), "members", "2 14");
    observed.observe(&view, &parse(FILE));
    assert!(accepts(&observed, &FILE.replace("a2", "a9")));
}

#[test]
fn the_id_of_a_client_is_free_once_its_line_is_deleted_even_if_it_still_runs() {
    let view = view_of(FILE);
    let mut observed = observed(&view, FILE);
    assert!(!accepts(&observed, &FILE.replace("c1", "c2")));
    let (without_client, _) = FILE.split_once("  - {name: c1").unwrap();
    observed.observe(&view, &parse(without_client));
    assert!(accepts(&observed, &FILE.replace("c1", "c2")));
}

#[test]
fn two_processes_that_displace_each_other_do_not_take_over_an_id() {
    let mut view = view_of(FILE);
    let mut observed = observed(&view, FILE);
    set(node(&mut view, 5), NAME_GOSSIP_KEY, "c2");
    for _ in 0..2 * OBSERVATIONS_FOR_TAKEOVER_MIN {
        node(&mut view, 5).incarnation += 2;
        observed.observe(&view, &parse(FILE));
    }
    assert!(!accepts(&observed, &FILE.replace("c1", "c2")));
}

#[test]
fn a_client_that_restarts_with_another_id_does_not_keep_it() {
    let wrong = FILE.replace("id: 5", "id: 9");
    let mut view = view_of(FILE);
    let mut at_other_node = observed(&view, FILE);
    node(&mut view, 5).state = State::Dead;
    view.nodes.extend(view_of(&wrong).nodes.pop());
    observe_for_long(&mut at_other_node, &view, FILE);
    assert!(!accepts(&at_other_node, &wrong));
    assert!(accepts(&at_other_node, FILE));
    let at_client = observed(&view, &wrong);
    assert!(accepts(&at_client, FILE));
}

#[test]
fn a_node_that_has_started_with_a_wrong_file_knows_the_names_of_the_others() {
    for name in ["p1", "a1", "l1"] {
        let wrong = FILE.replace(name, "other");
        let mut view = view_of(FILE);
        set(node(&mut view, 5), LISTED_GOSSIP_KEY, &format_listed(&parse(&wrong)));
        let observed = observed(&view, &wrong);
        assert!(!accepts(&observed, &wrong), "{name}");
        assert!(accepts(&observed, FILE), "{name}");
    }
}

fn parse(text: &str) -> Config {
    Config::parse("c.yaml".to_owned(), text.to_owned(), &Env::new()).unwrap()
}

/// Returns the view of a formed cluster whose nodes have started with `text`, in the order of ids.
fn view_of(text: &str) -> View {
    let config = parse(text);
    let nodes = config.nodes.iter().map(|listed| {
        let address = Address { host: listed.host.parse().unwrap(), port: NonZeroU16::MIN };
        let mut node = NodeStatus {
            member: Member { id: listed.id, role: listed.role, address, monitor_port: None },
            configured: true,
            state: State::Alive,
            incarnation: listed.id.get().into(),
            version: 1,
            age: None,
            metadata: BTreeMap::new(),
        };
        set(&mut node, NAME_GOSSIP_KEY, &listed.name);
        set(&mut node, LISTED_GOSSIP_KEY, &format_listed(&config));
        if stores_data(listed.role) {
            set(&mut node, "members", MEMBERS);
            set(&mut node, VOTING_GOSSIP_KEY, "true");
        }
        node
    });
    View { leader: None, nodes: nodes.collect() }
}

fn node(view: &mut View, id: u8) -> &mut NodeStatus {
    view.nodes.iter_mut().find(|node| node.member.id.get() == id).unwrap()
}

fn set(node: &mut NodeStatus, key: &str, value: &str) {
    node.metadata.insert(key.to_owned(), value.to_owned());
}

fn observed(view: &View, running: &str) -> Observations {
    let mut observations = Observations::default();
    observations.observe(view, &parse(running));
    observations
}

fn observe_for_long(observations: &mut Observations, view: &View, running: &str) {
    for _ in 0..OBSERVATIONS_FOR_TAKEOVER_MIN {
        observations.observe(view, &parse(running));
    }
}

fn accepts(observations: &Observations, text: &str) -> bool {
    let file = parse(text);
    let known = KnownCluster { nodes: observations.nodes_for(&file), ..KnownCluster::default() };
    file.verdict(&known).0.is_empty()
}

//! Open files: how many this process may have, and how many of them its connections may use.
//!
//! A connection needs an open file, and so does a journal segment. An acceptor or learner that
//! cannot open its next segment must end, so connections never get all files.

use paxosd_core::types::Role;
use paxosd_http::{REFUSALS_MAX, RESERVE};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Reserved for the disk, the configuration file, name lookups, listeners, timers and the log.
const OWN: usize = 64;

/// Reserved for each other node: a link in each direction, and a second one while it replaces the
/// first.
const EACH_PEER: usize = 4;

/// Each port gets at least this many connections, whatever the limit is. Without any, nobody could
/// ask the node what is wrong.
const LEAST: usize = 8;

/// One of the two ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Api,
    /// A quarter of the files for connections belongs to this port alone, so that probes are
    /// answered while callers use up the API port.
    Monitor,
}

/// Raises the limit on open files as far as this process is allowed to. Shells, systemd and
/// containers often start it with 1024 and allow many more.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        warn!(%error, "cannot raise the limit on open files");
    }
}

/// How many connections `port` may have now. The limit is read each time, because it can change
/// while the process runs.
///
/// Each of the `nodes_here` in this process has an equal part of its files.
pub(super) fn connections_max(port: Port, role: Role, peers: usize, nodes_here: usize) -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    share(limit / nodes_here.max(1), port, role, peers)
}

fn share(limit: usize, port: Port, role: Role, peers: usize) -> usize {
    let kept = OWN + EACH_PEER * peers + 2 * REFUSALS_MAX;
    let files_of_each = match role {
        Role::Acceptor => 1,
        // Serving a caller may open a segment, or a connection to another node.
        Role::Learner | Role::Client | Role::Proposer => 2,
    };
    let callers = limit.saturating_sub(kept) / files_of_each;
    // A low limit on files leaves no room for the reserves of both ports beside the connections.
    let callers = callers - (2 * RESERVE).min(callers / 2);
    let monitor = callers / 4;
    let share = match port {
        Port::Api => callers - monitor,
        Port::Monitor => monitor,
    };
    share.max(LEAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_of_both_ports_leave_the_files_that_a_node_needs() {
        for role in [Role::Acceptor, Role::Learner, Role::Client, Role::Proposer] {
            for limit in [256, 1024, 4096, 1 << 20] {
                let [api, monitor] = [Port::Api, Port::Monitor].map(|it| share(limit, it, role, 9));
                assert!(monitor >= LEAST && api > monitor, "{role} with {limit}");
                assert!(api + monitor + OWN + 9 * EACH_PEER + 2 * REFUSALS_MAX <= limit);
            }
        }
    }

    #[test]
    fn the_units_allow_each_node_of_a_machine_its_connections() {
        let wanted = paxosd_config::Limits::default().connections_max;
        for unit in ["paxosd@.service", "paxosd-host@.service"] {
            let text = testkit::documents::read(&format!("packaging/{unit}"));
            let limit = text.lines().find_map(|line| line.strip_prefix("LimitNOFILE=")).unwrap();
            let each = limit.parse::<usize>().unwrap() / 4;
            assert!(share(each, Port::Api, Role::Client, 98) >= wanted, "{unit}");
        }
    }

    #[test]
    fn a_tiny_limit_leaves_a_few_connections() {
        assert_eq!(share(64, Port::Api, Role::Acceptor, 9), LEAST);
        assert_eq!(share(64, Port::Monitor, Role::Acceptor, 9), LEAST);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_allowed() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}

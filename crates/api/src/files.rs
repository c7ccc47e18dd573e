//! Divides the process's limit on open files between connections and everything else.
//!
//! A connection needs an open file, and so does a journal segment. An acceptor or learner that
//! cannot open its next segment must exit, so connections never get all files.

use paxosd_core::types::Role;
use paxosd_http::{REFUSALS_MAX, RESERVED_CONNECTIONS};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Open files that are reserved for the disk, the configuration file, name lookups, listeners,
/// timers and the log.
const FILES_RESERVED_FOR_NON_CONNECTIONS: usize = 64;

/// Open files that are reserved for each other node: a link in each direction, and a second link
/// while it replaces the first.
const FILES_RESERVED_PER_PEER: usize = 4;

/// Each port gets at least this many connections, however low the limit is. Without any, an
/// operator could not ask the node what is wrong.
const CONNECTIONS_PER_PORT_MIN: usize = 8;

/// One of the two ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Api,
    /// The port for health probes and metrics. A quarter of all connections is reserved for it, so
    /// that probes still succeed when callers have exhausted the API port.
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

/// Returns how many connections `port` may have now. The limit on open files is read each time,
/// because it can change while the process runs.
///
/// The limit is divided equally between the `local_nodes` nodes of this process. But the port on
/// which a machine `serves_all_callers` gets most of it, because the other ports have few callers.
pub(super) fn connections_max(
    port: Port,
    role: Role,
    peers: usize,
    local_nodes: usize,
    serves_all_callers: bool,
) -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let share = limit / local_nodes.max(1);
    let share = if serves_all_callers { share.max(limit - share) } else { share };
    connections_for_file_limit(share, port, role, peers)
}

/// Returns how many connections `port` may have if its node may open `limit` files.
fn connections_for_file_limit(limit: usize, port: Port, role: Role, peers: usize) -> usize {
    let reserved =
        FILES_RESERVED_FOR_NON_CONNECTIONS + FILES_RESERVED_PER_PEER * peers + 2 * REFUSALS_MAX;
    let files_per_connection = match role {
        Role::Acceptor => 1,
        // Besides its own connection, a call may open a log segment file, or a connection to
        // another node.
        Role::Learner | Role::Client | Role::Proposer => 2,
    };
    let callers = limit.saturating_sub(reserved) / files_per_connection;
    // Each port also admits `RESERVED_CONNECTIONS` connections beyond its limit. Subtract them, but
    // leave at least half of the connections if the limit on files is low.
    let callers = callers - (2 * RESERVED_CONNECTIONS).min(callers / 2);
    let monitor = callers / 4;
    let port_connections = match port {
        Port::Api => callers - monitor,
        Port::Monitor => monitor,
    };
    port_connections.max(CONNECTIONS_PER_PORT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_of_both_ports_leave_the_files_that_a_node_needs() {
        for role in [Role::Acceptor, Role::Learner, Role::Client, Role::Proposer] {
            for limit in [256, 1024, 4096, 1 << 20] {
                let [api, monitor] = [Port::Api, Port::Monitor]
                    .map(|it| connections_for_file_limit(limit, it, role, 9));
                assert!(
                    monitor >= CONNECTIONS_PER_PORT_MIN && api > monitor,
                    "{role} with {limit}"
                );
                assert!(
                    api + monitor
                        + FILES_RESERVED_FOR_NON_CONNECTIONS
                        + 9 * FILES_RESERVED_PER_PEER
                        + 2 * REFUSALS_MAX
                        <= limit
                );
            }
        }
    }

    #[test]
    fn the_systemd_units_allow_enough_open_files_for_each_node() {
        let wanted = paxosd_config::Limits::default().connections_max;
        for unit in ["paxosd@.service", "paxosd-host@.service"] {
            let text = testkit::documents::read(&format!("packaging/{unit}"));
            let limit = text.lines().find_map(|line| line.strip_prefix("LimitNOFILE=")).unwrap();
            let each = limit.parse::<usize>().unwrap() / 4;
            assert!(
                connections_for_file_limit(each, Port::Api, Role::Client, 98) >= wanted,
                "{unit}"
            );
        }
    }

    #[test]
    fn the_port_for_all_callers_of_a_machine_gets_the_shares_of_three_nodes() {
        raise_limit();
        let of_four = |is_shared| connections_max(Port::Api, Role::Client, 9, 4, is_shared);
        assert!(of_four(true) >= 3 * of_four(false));
    }

    #[test]
    fn a_tiny_limit_leaves_a_few_connections() {
        assert_eq!(
            connections_for_file_limit(64, Port::Api, Role::Acceptor, 9),
            CONNECTIONS_PER_PORT_MIN
        );
        assert_eq!(
            connections_for_file_limit(64, Port::Monitor, Role::Acceptor, 9),
            CONNECTIONS_PER_PORT_MIN
        );
    }

    #[test]
    fn the_limit_is_raised_as_far_as_allowed() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}

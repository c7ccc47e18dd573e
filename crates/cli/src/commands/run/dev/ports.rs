//! Checks whether the ports of the nodes are free on this machine.

use std::io::ErrorKind;
use std::net::TcpListener;

use paxosd_config::NodeConfig;

/// Returns the ports of `nodes` that another process uses, each with its purpose.
///
/// The check lets the user see all conflicts at once, before anything is started. A port can still
/// be taken before its node binds it; the node then reports that itself.
pub(super) fn ports_in_use<'n>(nodes: impl IntoIterator<Item = &'n NodeConfig>) -> Vec<String> {
    let mut taken = Vec::new();
    for node in nodes {
        for (port, what) in [(node.api_port, "api"), (node.monitor_port, "monitor")] {
            match TcpListener::bind((node.host.as_str(), port)) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    taken.push(format!("{}:{port}  ({what} port of {})", node.host, node.name));
                }
                Ok(_) | Err(_) => {}
            }
        }
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::config::built_in_dev_config;

    #[test]
    fn a_taken_port_is_named_with_its_node() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = holder.local_addr().unwrap().port();
        let mut node = built_in_dev_config().unwrap().nodes.remove(0);
        node.api_port = port;
        node.monitor_port = 0;
        assert_eq!(ports_in_use([&node]), [format!("127.0.0.1:{port}  (api port of proposer1)")]);
        drop(holder);
        assert!(ports_in_use([&node]).is_empty());
    }
}

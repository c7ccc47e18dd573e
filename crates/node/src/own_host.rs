//! The hosts at which a node listens, and reaches itself.

use std::net::{IpAddr, UdpSocket};

use paxosd_config::{Config, NodeConfig, Url};
use paxosd_http::Address;

/// Returns the URLs at which one port of `node` listens: those that are `listed`, or else `port` on
/// the default addresses, if there is such a port. Without a `node`, the default is all addresses.
#[must_use]
pub fn listen_urls(
    config: &Config,
    node: Option<&NodeConfig>,
    port: Option<u16>,
    listed: &[String],
) -> Vec<Url> {
    let Some(port) = port.filter(|_| listed.is_empty()) else {
        return Url::all_in(listed).collect();
    };
    let url = |host: &str| Url { is_https: config.callers_encrypt(), host: host.to_owned(), port };
    node.map_or_else(|| vec!["::"], |node| listen_hosts(config, node))
        .into_iter()
        .map(url)
        .collect()
}

/// Returns the addresses on which `node` listens, where `::` means all of them.
///
/// If its host is an IP address of this machine, these are that address and the loopback. Any other
/// host may be a name or lead through NAT, and says nothing about the right interface.
fn listen_hosts<'c>(config: &'c Config, node: &'c NodeConfig) -> Vec<&'c str> {
    let is_local = |host: &&str| {
        host.parse::<IpAddr>()
            .is_ok_and(|ip| !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok())
    };
    match config.listen_host(node) {
        Some(host) => vec![host],
        None if is_local(&node.host.as_str()) => {
            [&node.host, "127.0.0.1", "::1"].into_iter().filter(is_local).collect()
        }
        None => vec!["::"],
    }
}

/// Returns the address at which a node reaches itself. `host` is the address that it listens on,
/// and `None` means all interfaces.
#[must_use]
pub fn own_host(host: Option<&str>) -> String {
    let is_any = |host: &&str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
    host.filter(|host| !is_any(host)).unwrap_or("127.0.0.1").to_owned()
}

/// If `address` is the host name and peer port of this node's own machine, returns the local
/// address at which that port listens.
///
/// This avoids a DNS lookup, because the name may appear in DNS only once the machine is ready.
pub(super) fn local_address_of_own_peer_port(
    config: &Config,
    me: &NodeConfig,
    address: &Address,
) -> Option<Address> {
    let own = config.sharing_machine(&me.name)?;
    let is_own =
        own.host.eq_ignore_ascii_case(&address.host) && own.open_peer_port()? == address.port;
    if !is_own || own.host.parse::<IpAddr>().is_ok() {
        return None;
    }
    Some(match Url::all_in(&own.peer_listen_urls).next() {
        Some(url) => Address::new(own_host(Some(&url.host)), url.port),
        None => Address::new(own_host(config.listen_host(me)), address.port),
    })
}

/// Returns two names under which `node` knows itself: the configured `listen_address`, and its host
/// name. Returns `None` if the configuration lists any node at `listen_address`, because other
/// nodes then connect to that address too.
///
/// When the node connects to itself at `listen_address`, it expects the certificate for its host
/// name. So no certificate needs to name the address.
#[must_use]
pub fn own_alias(config: &Config, node: &NodeConfig) -> Option<(String, String)> {
    let address = config.listen_address.as_deref().filter(|host| own_host(Some(host)) == *host)?;
    let is_listed = config.nodes.iter().any(|listed| listed.host.eq_ignore_ascii_case(address));
    (!is_listed).then(|| (address.to_owned(), config.node(node.id).unwrap_or(node).host.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reaches_itself_where_it_listens() {
        assert_eq!(own_host(Some("10.0.0.7")), "10.0.0.7");
        for any in [None, Some("0.0.0.0"), Some("::")] {
            assert_eq!(own_host(any), "127.0.0.1");
        }
    }
}

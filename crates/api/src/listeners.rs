//! Opens the ports of a node, and those of its machine.

use anyhow::Context as _;
use paxosd_config::{Config, NodeConfig, Url};
use paxosd_core::types::Role;
use paxosd_http::{Address, Listener};
use paxosd_node::{Shared, listen_urls};
use tracing::info;

use super::files::Port;
use super::machine::PortAudience;

/// The open listeners of a node, each with its address, its URL and the service behind it. [`bind`]
/// opens them, and [`start`](crate::start) serves them.
#[derive(Debug)]
pub struct Listeners(pub(super) Vec<((Listener, BindAddress), Url, ListenerTarget)>);

/// The address at which a listener accepts connections. It is kept so that the listener can be
/// opened again.
#[derive(Debug)]
pub(super) enum BindAddress {
    /// This TCP port on all interfaces.
    Everywhere(u16),
    /// One TCP address.
    At(Address),
    /// The path of a Unix socket.
    Socket(String),
}

/// Which nodes a listener serves.
#[derive(Debug, Clone, Copy)]
pub(super) enum ListenerTarget {
    /// Only this node, on its API port or its monitor port.
    Own(Port),
    /// All nodes of the machine. The prefix of a request's path selects the node.
    Shared(PortAudience),
}

/// Opens the ports of a node. Call this before starting the node, so that a port in use is reported
/// early. A client node also opens the ports that its machine's nodes share.
///
/// # Errors
/// When a port cannot be opened, for example because another process uses it.
pub async fn bind(shared: &Shared) -> anyhow::Result<Listeners> {
    let config = shared.config();
    let mut listeners = Vec::new();
    for (destination, port, listed) in ports_to_open(&config, &shared.me) {
        for url in listen_urls(&config, Some(&shared.me), port, listed) {
            // As in etcd, 0.0.0.0 in a URL includes IPv6.
            let is_wildcard = if listed.is_empty() { url.host == "::" } else { url.is_wildcard() };
            let place = if is_wildcard {
                BindAddress::Everywhere(url.port)
            } else {
                BindAddress::At(Address::new(&url.host, url.port))
            };
            let listener = place
                .open()
                .await
                .with_context(|| format!("open the {} port", destination.name()))?;
            listeners.push(((listener, place), url, destination));
        }
    }
    for path in config.callers.sockets.iter().filter(|_| shared.me.role == Role::Client) {
        let place = BindAddress::Socket(path.clone());
        let listener = place.open().await.with_context(|| format!("listen at {path}"))?;
        let url = Url { is_https: false, host: "localhost".to_owned(), port: 0 };
        listeners.push(((listener, place), url, ListenerTarget::Shared(PortAudience::Callers)));
    }
    let is_guarded = shared.access.guard().is_on() || config.api.users;
    let is_exposed = |(_, url, _): &(_, Url, _)| !url.is_loopback();
    if !is_guarded && config.callers.ca_file.is_empty() && listeners.iter().any(is_exposed) {
        info!("everybody who reaches the ports can read and write; tokens and TLS change that");
    }
    Ok(Listeners(listeners))
}

/// Returns the ports of `me`. Each entry has the service behind the port, the port number (`None`
/// if this node does not open the port), and the configured listen URLs that override the number.
fn ports_to_open<'c>(
    config: &'c Config,
    me: &NodeConfig,
) -> Vec<(ListenerTarget, Option<u16>, &'c [String])> {
    let sharing = config.sharing_machine(&me.name);
    let own =
        |port, number| (ListenerTarget::Own(port), sharing.is_none().then_some(number), &[][..]);
    let monitor = own(Port::Monitor, me.monitor_port);
    if me.role != Role::Client {
        return vec![own(Port::Api, me.api_port), monitor];
    }
    // Treat a client node's API port as a machine's shared port, even if the configuration lists no
    // machines. The configuration file may be edited to list them later.
    let callers = ListenerTarget::Shared(PortAudience::Callers);
    let Some(machine) = config.machine_of(&me.name) else {
        return vec![(callers, Some(me.api_port), &[]), monitor];
    };
    vec![
        (
            callers,
            config.callers.sockets.is_empty().then(|| machine.caller_port()),
            &machine.listen_urls,
        ),
        monitor,
        (
            ListenerTarget::Shared(PortAudience::Machines),
            machine.open_peer_port(),
            &machine.peer_listen_urls,
        ),
        (
            ListenerTarget::Shared(PortAudience::Monitoring),
            machine.monitor_port,
            &machine.monitor_listen_urls,
        ),
    ]
}

impl BindAddress {
    /// Opens a listener at this address.
    pub(super) async fn open(&self) -> anyhow::Result<Listener> {
        Ok(match self {
            Self::Everywhere(port) => Listener::Tcp(paxosd_http::bind_all(*port).await?),
            Self::At(address) => Listener::Tcp(paxosd_http::bind(address).await?),
            Self::Socket(path) => Listener::unix(path)?,
        })
    }
}

impl ListenerTarget {
    /// Returns the name of the port in error messages.
    const fn name(self) -> &'static str {
        match self {
            Self::Own(Port::Api) | Self::Shared(PortAudience::Callers) => "api",
            Self::Own(Port::Monitor) | Self::Shared(PortAudience::Monitoring) => "monitor",
            Self::Shared(PortAudience::Machines) => "peer",
        }
    }
}

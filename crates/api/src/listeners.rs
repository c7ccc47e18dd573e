//! Opens the ports of a node, and those of its machine.

use anyhow::Context as _;
use paxosd_config::{Config, NodeConfig, Url};
use paxosd_core::types::Role;
use paxosd_http::{Address, Listener};
use paxosd_node::Shared;
use tracing::info;

use super::files::Port;
use super::machine::Audience;

/// The listeners of a node, each with its place, its URL and the service that it leads to.
#[derive(Debug)]
pub struct Listeners(pub(super) Vec<((Listener, Place), Url, Leads)>);

/// Where a listener takes connections.
#[derive(Debug)]
pub(super) enum Place {
    Everywhere(u16),
    At(Address),
    Socket(String),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Leads {
    /// To this node alone.
    Own(Port),
    /// To all nodes of the machine.
    Shared(Audience),
}

/// Opens the ports of a node, before anything else is started. A client also opens those of its
/// machine.
///
/// # Errors
/// When one is taken by another process.
pub async fn bind(shared: &Shared) -> anyhow::Result<Listeners> {
    let config = shared.config();
    let host = config.listen_host(&shared.me);
    let mut listeners = Vec::new();
    for (leads, port, listed) in ports(&config, &shared.me) {
        let usual = port.filter(|_| listed.is_empty()).map(|port| Url {
            is_https: config.callers_encrypt(),
            host: host.unwrap_or("::").to_owned(),
            port,
        });
        for url in Url::all_in(listed).chain(usual) {
            // As in etcd, 0.0.0.0 in a URL includes IPv6.
            let is_everywhere =
                if listed.is_empty() { host.is_none() } else { url.is_everywhere() };
            let place = if is_everywhere {
                Place::Everywhere(url.port)
            } else {
                Place::At(Address::new(&url.host, url.port))
            };
            let listener =
                place.open().await.with_context(|| format!("open the {} port", leads.name()))?;
            listeners.push(((listener, place), url, leads));
        }
    }
    for path in config.callers.sockets.iter().filter(|_| shared.me.role == Role::Client) {
        let place = Place::Socket(path.clone());
        let listener = place.open().await.with_context(|| format!("listen at {path}"))?;
        let url = Url { is_https: false, host: "localhost".to_owned(), port: 0 };
        listeners.push(((listener, place), url, Leads::Shared(Audience::Callers)));
    }
    let is_guarded = shared.access.guard().is_on() || config.api.users;
    let is_open = |(_, url, _): &(_, Url, _)| !url.is_loopback();
    if !is_guarded && config.callers.ca_file.is_empty() && listeners.iter().any(is_open) {
        info!("everybody who reaches the ports can read and write; tokens and TLS change that");
    }
    Ok(Listeners(listeners))
}

/// The ports of `me`: each with its number if it is open, and the URLs that replace the number.
fn ports<'c>(config: &'c Config, me: &NodeConfig) -> Vec<(Leads, Option<u16>, &'c [String])> {
    let sharing = config.sharing_machine(&me.name);
    let own = |port, number| (Leads::Own(port), sharing.is_none().then_some(number), &[][..]);
    let monitor = own(Port::Monitor, me.monitor_port);
    if me.role != Role::Client {
        return vec![own(Port::Api, me.api_port), monitor];
    }
    // A client's file may list machines later.
    let callers = Leads::Shared(Audience::Callers);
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
        (Leads::Shared(Audience::Machines), machine.open_peer_port(), &machine.peer_listen_urls),
        (Leads::Shared(Audience::Monitoring), machine.monitor_port, &machine.monitor_listen_urls),
    ]
}

impl Place {
    pub(super) async fn open(&self) -> anyhow::Result<Listener> {
        Ok(match self {
            Self::Everywhere(port) => Listener::Tcp(paxosd_http::bind_all(*port).await?),
            Self::At(address) => Listener::Tcp(paxosd_http::bind(address).await?),
            Self::Socket(path) => Listener::unix(path)?,
        })
    }
}

impl Leads {
    const fn name(self) -> &'static str {
        match self {
            Self::Own(Port::Api) | Self::Shared(Audience::Callers) => "api",
            Self::Own(Port::Monitor) | Self::Shared(Audience::Monitoring) => "monitor",
            Self::Shared(Audience::Machines) => "peer",
        }
    }
}

//! Translates the flags for addresses and certificates.

use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};

use paxosd_config::{Config, Url};

use super::members::{DEFAULT_PEER_URL, Machine};
use super::settings::ConfigDocument;
use super::urls::take_unix_sockets;
use super::{DataDir, Flags, Members, key, usage_error};
use crate::output::exit::Failure;

const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

/// The ciphers that paxosd offers with TLS 1.2, without the prefixes `TLS_ECDHE_RSA_WITH_` and
/// `TLS_ECDHE_ECDSA_WITH_`.
const TLS12_CIPHERS: [&str; 3] = ["AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305"];

/// Adds the machines, their ports and the TLS settings to `document`.
pub(super) fn translate_address_flags(
    flags: &mut Flags,
    members: &Members,
    dir: &DataDir,
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    let sockets = take_unix_sockets(flags);
    let default_url = sockets.is_empty().then_some(DEFAULT_CLIENT_URL);
    let mut callers = listen_urls(flags, "listen-client-urls", default_url)?;
    callers.extend(listen_urls(flags, "listen-client-http-urls", None)?);
    let peers = listen_urls(flags, "listen-peer-urls", Some(DEFAULT_PEER_URL))?;
    let monitors = listen_urls(flags, "listen-metrics-urls", None)?;
    let mut advertised = flags.urls("advertise-client-urls")?;
    if advertised.is_empty() {
        advertised.extend(callers.first().map(wildcard_to_loopback));
    }
    let peers_encrypt = peers.iter().any(|url| url.is_https);
    let mut machines = Vec::new();
    for Machine { name, etcd_member_name: member, number, ids, url } in
        members.machines(peers_encrypt)
    {
        // The only member of a cluster connects only to itself, and its address may have changed
        // since its first start. If the stored URL no longer reaches the member, use its listen
        // URL.
        let is_advertised = flags.advertised_peer_url()?.as_ref() == Some(&url);
        let moved = peers.first().filter(|_| {
            members.is_single_member() && !reaches_listener(&url, is_advertised, &peers)
        });
        let url = wildcard_to_loopback(moved.unwrap_or(&url));
        if peers.iter().chain([&url]).any(|url| url.is_https != peers_encrypt) {
            return Err(usage_error(format!(
                "the peer URLs mix http and https; that of {member} is {url}"
            ))
            .hint("use one of them in --listen-peer-urls and --initial-cluster")
            .append_hint(
                "the stored URLs count unless that list has the names of the first start",
            ));
        }
        let mut entry = ConfigDocument::default();
        entry.set_top_level("name", &name);
        entry.set_top_level("number", number);
        entry.set_top_level("ids", ids);
        entry.set_top_level("host", url.host);
        entry.set_top_level("peer_port", url.port);
        entry.set_top_level("member_name", (name != member).then_some(member));
        for (key, urls) in [
            ("client_urls", &advertised),
            ("listen_urls", &callers),
            ("peer_listen_urls", &peers),
            ("monitor_listen_urls", &monitors),
        ] {
            if number == members.own_machine_number() && !urls.is_empty() {
                entry.set_top_level(key, urls.iter().map(Url::to_string).collect::<Vec<_>>());
            }
        }
        machines.push(entry);
    }
    document.set_top_level("machines", machines);
    if peers_encrypt || callers.iter().chain(&monitors).any(|url| url.is_https) {
        document.set("tls", "cipher_suites", cipher_suites(flags)?);
    }
    translate_client_port_flags(flags, &callers, &monitors, document)?;
    if !sockets.is_empty() && flags.text("trusted-ca-file").is_some() {
        flags.add_warning("callers need no certificate at a Unix socket, as in etcd");
    }
    document.set("callers", "sockets", Some(sockets).filter(|it| !it.is_empty()));
    translate_peer_auth_flags(flags, members, &peers, dir, document)
}

/// Adds the settings that authenticate the peers: certificates, the key of the nodes, or both.
fn translate_peer_auth_flags(
    flags: &mut Flags,
    members: &Members,
    peers: &[Url],
    dir: &DataDir,
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    if peers.iter().any(|url| url.is_https) {
        for (key, flag) in [
            ("ca_file", "peer-trusted-ca-file"),
            ("certificate_file", "peer-cert-file"),
            ("key_file", "peer-key-file"),
        ] {
            let missing = || usage_error(format!("a peer URL with https needs --{flag}"));
            document.set("tls", key, flags.path(flag).ok_or_else(missing)?);
        }
        for (key, flag) in [
            ("peer_common_names", "peer-cert-allowed-cn"),
            ("peer_hostnames", "peer-cert-allowed-hostname"),
        ] {
            document.set(
                "tls",
                key,
                Some(flags.comma_separated_values(flag)).filter(|it| !it.is_empty()),
            );
        }
        if !flags.is_on("peer-auto-tls") {
            return Ok(());
        }
    } else {
        refuse_unused_tls_flags(flags, "peer-", "listen-peer-urls")?;
    }
    // During a takeover, the key alone admits a member to the exchange of etcd's data.
    if flags.is_on("check") && key::is_key_guessable(dir, members, flags) {
        flags.add_warning(
            "the peer port has no CA and no secret token, so anyone who reaches it during the \
             takeover can pose as a member. Before the first start of paxosd, give all members one \
             secret from `paxosd token` as --initial-cluster-token",
        );
    }
    document.set("api", "node_key_file", dir.node_key_file());
    Ok(())
}

/// Checks that all ports can be opened. A first start beside a running etcd must fail before it
/// stores its member list.
pub(super) fn check_listen_ports_are_free(config: &Config) -> Result<(), Failure> {
    let lists = config
        .machines
        .iter()
        .flat_map(|machine| [&machine.listen_urls, &machine.peer_listen_urls]);
    for url in lists.flat_map(|urls| Url::all_in(urls)) {
        let host = if url.is_wildcard() { "0.0.0.0" } else { &url.host };
        let bound = TcpListener::bind((host, url.port));
        bound.map_err(|error| Failure::io(format_args!("listen at {url}"), &error))?;
    }
    Ok(())
}

/// Adds the settings for the client and metrics ports.
fn translate_client_port_flags(
    flags: &mut Flags,
    callers: &[Url],
    monitors: &[Url],
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    document.set("callers", "separate", true);
    let only_grpc = flags.text("enable-grpc-gateway") == Some("false");
    document.set("callers", "only_grpc", only_grpc.then_some(true));
    if !callers.iter().chain(monitors).any(|url| url.is_https) {
        return refuse_unused_tls_flags(flags, "", "listen-client-urls");
    }
    for (key, flag) in [("certificate_file", "cert-file"), ("key_file", "key-file")] {
        let missing = || usage_error(format!("a URL with https needs --{flag}"));
        document.set("callers", key, flags.path(flag).ok_or_else(missing)?);
    }
    let common_names = flags.is_on("client-cert-auth");
    if let Some(ca) = flags.path("trusted-ca-file") {
        document.set("callers", "ca_file", ca);
        document.set("callers", "common_names", common_names);
        for url in callers.iter().filter(|url| !url.is_https) {
            flags.add_warning(format!("callers need no certificate at {url}, as in etcd"));
        }
    } else if common_names {
        return Err(usage_error("--client-cert-auth needs --trusted-ca-file"));
    }
    Ok(())
}

/// Fails if a TLS flag with this `prefix` is set. `urls` names the flag with the port's listen
/// URLs. Call this if none of those URLs uses https, because a TLS flag would then protect nothing.
fn refuse_unused_tls_flags(flags: &Flags, prefix: &str, urls: &str) -> Result<(), Failure> {
    for name in [
        "client-cert-auth",
        "trusted-ca-file",
        "cert-file",
        "key-file",
        "cert-allowed-cn",
        "cert-allowed-hostname",
    ] {
        if flags.text(&format!("{prefix}{name}")).is_some_and(|value| value != "false") {
            return Err(usage_error(format!("--{prefix}{name} would protect nothing"))
                .hint(format!("write https in --{urls}, or remove the flag")));
        }
    }
    Ok(())
}

/// Returns the cipher suites that the flags allow for TLS 1.2, or `None` if they set no limit.
fn cipher_suites(flags: &Flags) -> Result<Option<Vec<String>>, Failure> {
    match flags.text("tls-min-version") {
        Some("TLS1.3") => return Ok(Some(vec!["none".to_owned()])),
        Some("TLS1.2") | None => {}
        Some(_) => return Err(flags.invalid_value_failure("tls-min-version", "TLS1.2 or TLS1.3")),
    }
    let allowed: Vec<String> =
        flags.comma_separated_values("cipher-suites").into_iter().map(str::to_owned).collect();
    let of = |key| TLS12_CIPHERS.map(|cipher| format!("TLS_ECDHE_{key}_WITH_{cipher}"));
    let offered = [of("ECDSA"), of("RSA")].concat();
    // A TLS 1.3 suite counts as usable too, because `--cipher-suites` may list only such suites.
    // The names of TLS 1.3 suites have no `_WITH_`.
    let is_usable = |suite: &String| {
        offered.iter().any(|name| suite.starts_with(name))
            || suite.starts_with("TLS_") && !suite.contains("_WITH_")
    };
    if allowed.is_empty() || allowed.iter().any(is_usable) {
        return Ok(Some(allowed).filter(|it| !it.is_empty()));
    }
    Err(usage_error("--cipher-suites has none that paxosd offers")
        .hint(format!("add some of these:\n    {}", offered.join("\n    "))))
}

/// Returns the distinct URLs in the flag `name`, or `default_url` if the flag lists none.
fn listen_urls(flags: &Flags, name: &str, default_url: Option<&str>) -> Result<Vec<Url>, Failure> {
    let given = flags.urls(name)?;
    let default_url = default_url.filter(|_| given.is_empty()).and_then(|url| url.parse().ok());
    let mut urls = Vec::new();
    for mut url in given.into_iter().chain(default_url) {
        // etcd binds `localhost` to the IPv4 address, regardless of the order in /etc/hosts.
        if url.host == "localhost" {
            "127.0.0.1".clone_into(&mut url.host);
        }
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// Returns `url` with a wildcard host such as 0.0.0.0 replaced by 127.0.0.1.
fn wildcard_to_loopback(url: &Url) -> Url {
    let host = if url.is_wildcard() { "127.0.0.1" } else { &url.host };
    Url { host: host.to_owned(), ..url.clone() }
}

/// Whether a connection to `url` arrives at one of the `listeners` of this machine. `is_advertised`
/// is true if `--initial-advertise-peer-urls` has that URL.
fn reaches_listener(url: &Url, is_advertised: bool, listeners: &[Url]) -> bool {
    let addresses = |url: &Url| -> Vec<SocketAddr> {
        (&*url.host, url.port).to_socket_addrs().into_iter().flatten().collect()
    };
    let mut same_port = listeners
        .iter()
        .filter(|listener| (listener.is_https, listener.port) == (url.is_https, url.port));
    // Accept an advertised host name without resolving it: it may appear in DNS later, or point to
    // a proxy. The member does not need the name to reach itself.
    let is_trusted = is_advertised && url.host.parse::<IpAddr>().is_err() && !url.is_loopback();
    let resolved = if is_trusted { Vec::new() } else { addresses(url) };
    if resolved.is_empty() {
        return same_port.next().is_some();
    }
    let is_local_address =
        resolved.iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok());
    same_port.any(|listener| {
        listener.is_wildcard() && is_local_address
            || addresses(listener).iter().any(|address| resolved.contains(address))
    })
}

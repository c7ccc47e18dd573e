//! Rewrites the URLs that a configuration cannot have: those with port 0, and Unix sockets.

use std::net::{Ipv4Addr, TcpListener};

use super::Flags;
use crate::output::exit::Failure;

/// The flags of one group mean the same port. The first one listens there.
const GROUPS: [&[&str]; 4] = [
    &["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"],
    &["listen-client-urls", "advertise-client-urls"],
    &["listen-client-http-urls"],
    &["listen-metrics-urls"],
];

/// Replaces port 0 with one that is free now.
pub(super) fn pick_ports(flags: &mut Flags) -> Result<(), Failure> {
    let is_open = |url: &&str| url.ends_with(":0") && !url.starts_with("unix");
    let failed = |error| Failure::io("find a free port", &error);
    // They stay open meanwhile, so that no port is picked twice.
    let mut picked = Vec::new();
    for group in GROUPS {
        let Some(first) = group.first().filter(|it| flags.list(it).iter().any(is_open)) else {
            continue;
        };
        if *first == "listen-peer-urls" && flags.list("initial-cluster").len() > 1 {
            return Err(flags.invalid(first, "a port that the other members know"));
        }
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        picked.push(listener);
        for name in group {
            let with_port = |url: &str| match url.strip_suffix(":0").filter(|_| is_open(&url)) {
                Some(rest) => format!("{rest}:{port}"),
                None => url.to_owned(),
            };
            flags.replace(
                name,
                flags.list(name).into_iter().map(with_port).collect::<Vec<_>>().join(","),
            );
        }
        flags.warn(format!("port 0 of --{first} is port {port} in this run"));
    }
    Ok(())
}

/// Takes the Unix sockets out of the URLs for callers, and returns the paths to listen at.
pub(super) fn take_sockets(flags: &mut Flags) -> Vec<String> {
    let mut take = |name| {
        let mut urls = flags.list(name);
        let paths = urls.iter().filter_map(|it| it.strip_prefix("unix://"));
        let paths: Vec<String> = paths.map(str::to_owned).collect();
        urls.retain(|it| !it.starts_with("unix://"));
        flags.replace(name, urls.join(","));
        paths
    };
    take("advertise-client-urls");
    [take("listen-client-urls"), take("listen-client-http-urls")].concat()
}

//! Rewrites the URLs that etcd's flags allow but paxosd's configuration does not: URLs with port 0,
//! and Unix sockets.

use std::net::{Ipv4Addr, TcpListener};

use super::Flags;
use crate::output::exit::Failure;

/// Groups of flags that refer to the same port. The first flag of each group has the listen URLs.
const FLAGS_SHARING_A_PORT: [&[&str]; 4] = [
    &["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"],
    &["listen-client-urls", "advertise-client-urls"],
    &["listen-client-http-urls"],
    &["listen-metrics-urls"],
];

/// Replaces port 0 in the flags with a port that is currently free.
pub(super) fn replace_port_zero(flags: &mut Flags) -> Result<(), Failure> {
    let has_port_zero = |url: &&str| url.ends_with(":0") && !url.starts_with("unix");
    let failed = |error| Failure::io("find a free port", &error);
    // Keep the listeners open until the end, so that no port is picked twice.
    let mut picked = Vec::new();
    for group in FLAGS_SHARING_A_PORT {
        let Some(first) = group
            .first()
            .filter(|flag| flags.comma_separated_values(flag).iter().any(has_port_zero))
        else {
            continue;
        };
        if *first == "listen-peer-urls" && flags.comma_separated_values("initial-cluster").len() > 1
        {
            return Err(flags.invalid_value_failure(first, "a port that the other members know"));
        }
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        picked.push(listener);
        for name in group {
            let with_port = |url: &str| match url.strip_suffix(":0").filter(|_| has_port_zero(&url))
            {
                Some(rest) => format!("{rest}:{port}"),
                None => url.to_owned(),
            };
            flags.override_value(
                name,
                flags
                    .comma_separated_values(name)
                    .into_iter()
                    .map(with_port)
                    .collect::<Vec<_>>()
                    .join(","),
            );
        }
        flags.add_warning(format!("port 0 of --{first} is port {port} in this run"));
    }
    Ok(())
}

/// Removes the Unix sockets from the client URL flags, and returns the socket paths to listen on.
pub(super) fn take_unix_sockets(flags: &mut Flags) -> Vec<String> {
    let mut take = |name| {
        let mut urls = flags.comma_separated_values(name);
        let paths = urls.iter().filter_map(|it| it.strip_prefix("unix://"));
        let paths: Vec<String> = paths.map(str::to_owned).collect();
        urls.retain(|it| !it.starts_with("unix://"));
        flags.override_value(name, urls.join(","));
        paths
    };
    take("advertise-client-urls");
    [take("listen-client-urls"), take("listen-client-http-urls")].concat()
}

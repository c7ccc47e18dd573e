//! The names that `--host` has added to certificates. Renewed and new certificates get them too.

use std::collections::BTreeMap;
use std::path::Path;

use paxosd_config::Config;

use super::{chosen, names_in, owners_in};

/// Each certificate is valid for these.
pub(super) const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The further names for the next certificate of `name`: those of its last one in `dir`, or else
/// those of most others.
pub(super) fn inherited(dir: &Path, config: &Config, name: &str) -> Vec<String> {
    let names = names_in(dir, name);
    let mut hosts = match added(&names) {
        _ if names.is_empty() => shared(dir, config),
        Some(added) => added.to_vec(),
        None => names.into_iter().filter(|it| it != name && !is_loopback(it)).collect(),
    };
    // A former host may be the name of a node by now.
    hosts.retain(|host| config.named(host).is_none());
    hosts
}

/// The added names that most certificates of `config` have, such as that of a load balancer. The
/// public address of one machine is not among them.
fn shared(dir: &Path, config: &Config) -> Vec<String> {
    let of = |name: &str| Some(added(&names_in(dir, name))?.to_vec());
    let mut all: Vec<Vec<String>> =
        chosen(config, &[]).iter().filter_map(|it| of(it.name)).collect();
    if all.is_empty() {
        // The only machine is being replaced.
        all = owners_in(dir).iter().filter_map(|name| of(name)).collect();
    }
    let mut counts = BTreeMap::<&String, usize>::new();
    for host in all.iter().flatten() {
        *counts.entry(host).or_default() += 1;
    }
    let is_listed = |host: &String| config.nodes.iter().any(|node| node.host == *host);
    counts.retain(|host, count| 2 * *count > all.len() && !is_listed(host));
    counts.into_keys().cloned().collect()
}

/// The `names` of a certificate that come after [`LOOPBACK`]. The host of the
/// configuration comes before, and goes when the node moves. `None` if another program has made it.
fn added(names: &[String]) -> Option<&[String]> {
    let last = names.iter().rposition(|it| is_loopback(it))?;
    let is_ours = names.iter().filter(|it| is_loopback(it)).count() == LOOPBACK.len();
    names.get(last + 1..).filter(|_| is_ours)
}

fn is_loopback(name: &str) -> bool {
    LOOPBACK.contains(&name)
}

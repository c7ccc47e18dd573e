//! Finds the host names that `--host` has added to earlier certificates, so that renewed and new
//! certificates get them too.

use std::collections::BTreeMap;
use std::path::Path;

use paxosd_config::Config;

use super::{alt_names_in_certificate, certificate_owners_in, certificate_subjects};

/// The loopback names, which every node's certificate contains.
pub(super) const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Returns the additional hosts for the next certificate of `name`: those in its current
/// certificate in `dir`, or, if it has none, those that most other certificates have.
pub(super) fn hosts_to_inherit(dir: &Path, config: &Config, name: &str) -> Vec<String> {
    let names = alt_names_in_certificate(dir, name);
    let mut hosts = match hosts_added_by_option(&names) {
        _ if names.is_empty() => hosts_in_most_certificates(dir, config),
        Some(added) => added.to_vec(),
        None => names.into_iter().filter(|host| host != name && !is_loopback(host)).collect(),
    };
    // Drop a host name that has since become a node's name: it would let this certificate pose as
    // that node.
    hosts.retain(|host| config.named(host).is_none());
    hosts
}

/// Returns the additional hosts that more than half of the certificates of `config` have, such as
/// the name of a load balancer. The majority rule excludes the public address of a single machine.
fn hosts_in_most_certificates(dir: &Path, config: &Config) -> Vec<String> {
    let of =
        |name: &str| Some(hosts_added_by_option(&alt_names_in_certificate(dir, name))?.to_vec());
    let mut all: Vec<Vec<String>> =
        certificate_subjects(config, &[]).iter().filter_map(|subject| of(subject.name)).collect();
    if all.is_empty() {
        // No machine of `config` has a certificate, for example because the only machine is being
        // replaced. Use all certificates in `dir` instead.
        all = certificate_owners_in(dir).iter().filter_map(|name| of(name)).collect();
    }
    let mut counts = BTreeMap::<&String, usize>::new();
    for host in all.iter().flatten() {
        *counts.entry(host).or_default() += 1;
    }
    let is_listed = |host: &String| config.nodes.iter().any(|node| node.host == *host);
    counts.retain(|host, count| 2 * *count > all.len() && !is_listed(host));
    counts.into_keys().cloned().collect()
}

/// Returns those of a certificate's `names` that `--host` has added, or `None` if another tool
/// issued the certificate.
///
/// paxosd writes the configured host first, then [`LOOPBACK_HOSTS`], then the added hosts. So the
/// result omits the configured host, which must not be kept when the node moves.
fn hosts_added_by_option(names: &[String]) -> Option<&[String]> {
    let last = names.iter().rposition(|name| is_loopback(name))?;
    let is_ours = names.iter().filter(|name| is_loopback(name)).count() == LOOPBACK_HOSTS.len();
    names.get(last + 1..).filter(|_| is_ours)
}

fn is_loopback(name: &str) -> bool {
    LOOPBACK_HOSTS.contains(&name)
}

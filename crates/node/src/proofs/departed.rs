//! Finds the credentials that a host may still have although its nodes were removed. The operator
//! manages them, so paxosd can only say what to replace.

use paxosd_core::types::xxh3::xxh3_64;
use paxosd_survey::ExposedCredentials;
use serde::{Deserialize, Serialize};

use crate::Shared;

/// The fingerprint of something that admits its holder as a node, whether or not it is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Credential {
    NodeKey(u32),
    /// A CA whose certificates for nodes are accepted under any name.
    Authority(u64),
}

/// Returns the credentials that this node accepts, and that a removed node would keep on its disk.
pub(super) fn credentials_of_nodes(shared: &Shared) -> Vec<Credential> {
    let config = shared.config();
    // A pod's Secrets end with the pod. `openings` covers a separate peer port.
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() || config.callers.separate {
        return Vec::new();
    }
    let guard = shared.access.guard();
    let keys = guard.keys.iter().flat_map(|keys| keys.fingerprints().map(Credential::NodeKey));
    // With `machines:`, the certificate of a removed machine is refused by its names.
    let certificates = shared.access.tls().now().filter(|_| config.machines.is_empty());
    let authorities = certificates.iter().flat_map(|it| it.pem().authorities.split("-----END"));
    let authorities = authorities.filter_map(|text| text.rsplit_once("CERTIFICATE-----"));
    let authorities = authorities.map(|(_, body)| body.split_whitespace().collect::<String>());
    let authorities = authorities.filter(|body| !body.is_empty());
    keys.chain(authorities.map(|body| Credential::Authority(xxh3_64(body.as_bytes())))).collect()
}

/// Returns each host that no longer runs a listed node, but had credentials that still work.
pub fn exposed_credentials(shared: &Shared) -> Vec<ExposedCredentials> {
    let config = shared.config();
    let mut found = Vec::new();
    for listing in shared.neighbours.verifier.last_listed.lock().values() {
        let Some(left_with) = &listing.left_with else { continue };
        let mut valid = credentials_of_nodes(shared);
        valid.retain(|credential| left_with.contains(credential));
        if valid.is_empty() || config.nodes.iter().any(|node| node.host == listing.host) {
            continue;
        }
        found.push(ExposedCredentials {
            host: listing.host.clone(),
            has_node_key: valid.iter().any(|it| matches!(it, Credential::NodeKey(_))),
            has_certificate: valid.iter().any(|it| matches!(it, Credential::Authority(_))),
        });
    }
    found
}

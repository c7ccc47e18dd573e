//! Finds *openings*: ways in which a caller could impersonate a node at a separate peer port, where
//! the users' permissions do not apply.
//!
//! Openings only cause warnings, because the user table plays no part in authenticating nodes.

use paxosd_core::kv::users::{ROOT, Table};
use paxosd_core::types::Role;
use paxosd_http::tls::descends_from;
use paxosd_http::{Certificates, Guard};
use paxosd_survey::Opening;
use tracing::warn;

use super::Access;
use crate::Shared;

/// Looks for ways in which a caller could impersonate a node, stores them for `paxosd why`, and
/// logs the new ones. Only the client node checks, on behalf of its machine.
pub(super) fn check_impersonation_risks(shared: &Shared) {
    let config = shared.config();
    let guard = shared.access.guard();
    let mut found = Vec::new();
    if shared.me.role == Role::Client && config.callers.separate && guard.are_users_enabled() {
        found.extend(guard.table().and_then(|users| shared.access.shared_ca_risk(users)));
        // A derived key is not enough at the peer port, so it does not matter who has it.
        let table = shared.member_table().filter(|_| !config.has_derived_node_key());
        found.extend(table.and_then(|it| exposed_key_risk(&guard, it.table().exposed_key?)));
    }
    let before = shared.access.impersonation_risks.send_replace(found.clone());
    for Opening { text, advice } in found.iter().filter(|opening| !before.contains(opening)) {
        warn!("{text} {advice}");
    }
}

impl Access {
    /// Returns a warning if both ports trust the same CA, and one of the `users` could therefore
    /// use its certificate to pose as a node.
    pub fn shared_ca_risk(&self, users: &Table) -> Option<Opening> {
        let [Some(peers), Some(callers)] = self.certificates() else { return None };
        // If callers have no CA, `callers.pem().authorities` holds the certificate chain of their
        // port instead.
        if !descends_from(&callers.pem().authorities, &peers.pem().authorities) {
            return None;
        }
        certificate_impersonation_risk(&self.guard(), &peers, users)
    }
}

/// Returns a warning if the peer port would accept a caller's certificate as that of a node. Call
/// this only if both ports trust the same CA.
fn certificate_impersonation_risk(
    guard: &Guard,
    peers: &Certificates,
    users: &Table,
) -> Option<Opening> {
    let allowed = &guard.peers;
    let hosts = || guard.hosts.iter().map(String::as_str).chain(["localhost", "127.0.0.1"]);
    let is_of_machine = |name: &String| hosts().any(|host| host.eq_ignore_ascii_case(name));
    if !allowed.hostnames.is_empty() && !allowed.hostnames.iter().any(is_of_machine) {
        return None;
    }
    let whose = if allowed.common_names.is_empty() {
        "a caller".to_owned()
    } else {
        let mut limited = users.users.iter().filter(|(_, user)| !user.roles.contains(ROOT));
        let (name, _) = limited.find(|(name, user)| {
            let common_name = user.credential.common_name(name);
            allowed.common_names.iter().any(|allowed_name| Some(&**allowed_name) == common_name)
        })?;
        format!("the user `{}`", name.escape_debug())
    };
    Some(Opening {
        text: format!(
            "Both ports have the same CA. So the peer port gives all permissions to {whose}, if \
             its certificate names the host of a member."
        ),
        advice: format!(
            "Start each member with --peer-cert-allowed-cn (tls.peer_common_names). List the \
             common names of all peer certificates, such as `{}`, separated by commas. No caller \
             may have one of them. In a running cluster, restart the members one at a time.",
            peers.own()?.common_name().escape_debug()
        ),
    })
}

/// Returns a warning if the nodes still accept the key with the fingerprint `exposed`, which may be
/// known outside the cluster.
fn exposed_key_risk(guard: &Guard, exposed: u32) -> Option<Opening> {
    guard.keys.as_ref()?.fingerprints().any(|fingerprint| fingerprint == exposed).then(|| Opening {
        text: "The peer port gives all permissions to whoever has the key of the nodes. A removed \
               machine may have it."
            .to_owned(),
        advice:
            "Replace the key in api.node_key_file. Do each step on all machines, and wait five \
                 seconds: add the same new key from `paxosd token` as a second line; swap the \
                 lines; delete the old key."
                .to_owned(),
    })
}

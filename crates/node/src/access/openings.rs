//! Finds the ways in which a caller could pass for a node at a separate peer port, where users do
//! not count. This only warns: users never decide who is a node.

use std::fs;
use std::path::{Path, PathBuf};

use paxosd_config::Config;
use paxosd_core::kv::users::ROOT;
use paxosd_core::types::Role;
use paxosd_http::tls::descends_from;
use paxosd_http::{Certificates, Guard};
use paxosd_survey::Opening;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::Shared;

/// The file in which `paxosd etcd` notes a key that follows from a weak cluster token.
#[must_use]
pub fn guessable_key_file(key_file: &Path) -> PathBuf {
    key_file.with_extension("guessable")
}

/// Keeps the openings for surveys, and logs the new ones. The client speaks for its machine.
pub(super) async fn update(shared: &Shared) {
    let (config, guard) = (shared.config(), shared.access.guard());
    let mut found = Vec::new();
    if shared.me.role == Role::Client && config.callers.separate && guard.are_users_enabled() {
        // Without a CA for callers, their authorities are the certificates of their port.
        if let [Some(peers), Some(callers)] = shared.access.certificates()
            && descends_from(&callers.pem().authorities, &peers.pem().authorities)
        {
            found.extend(by_certificate(&guard, &peers));
        }
        let exposed = shared.roster().and_then(|it| it.table().exposed_key);
        found.extend(
            spawn_blocking(move || by_key(&config, &guard, exposed)).await.unwrap_or_default(),
        );
    }
    let before = shared.access.openings.send_replace(found.clone());
    for Opening { text, advice } in found.iter().filter(|it| !before.contains(it)) {
        warn!("{text} {advice}");
    }
}

fn by_certificate(guard: &Guard, peers: &Certificates) -> Option<Opening> {
    let allowed = &guard.peers;
    let hosts = || guard.hosts.iter().map(String::as_str).chain(["localhost", "127.0.0.1"]);
    let is_of_machine = |name: &String| hosts().any(|it| it.eq_ignore_ascii_case(name));
    if !allowed.hostnames.is_empty() && !allowed.hostnames.iter().any(is_of_machine) {
        return None;
    }
    let whose = if allowed.common_names.is_empty() {
        "a caller".to_owned()
    } else {
        let mut limited =
            guard.table()?.users.iter().filter(|(_, user)| !user.roles.contains(ROOT));
        let (name, _) = limited.find(|(name, user)| {
            let common_name = user.credential.common_name(name);
            allowed.common_names.iter().any(|it| Some(&**it) == common_name)
        })?;
        format!("the user `{}`", name.escape_debug())
    };
    Some(Opening {
        text: format!(
            "Both ports have the same CA. So the peer port gives all permissions to {whose}, if \
             its certificate names the host of a member."
        ),
        advice: format!(
            "Restart the members one at a time with --peer-cert-allowed-cn \
             (tls.peer_common_names). List the common names of all peer certificates, such as \
             `{}`. No caller may have one of them.",
            peers.own()?.common_name().escape_debug()
        ),
    })
}

fn by_key(config: &Config, guard: &Guard, exposed: Option<u32>) -> Option<Opening> {
    let noted =
        |file: &str| fs::read_to_string(guessable_key_file(file.as_ref())).unwrap_or_default();
    let whom = if !noted(&config.tls.ca_file).is_empty()
        || guard.knows(&noted(&config.api.node_key_file))
    {
        "whoever knows --initial-cluster-token, and this one is easy to guess"
    } else if guard.keys.as_ref()?.fingerprints().any(|it| Some(it) == exposed) {
        "whoever has the key of the nodes. A removed member may have it, or whoever has added one \
         before `auth enable`"
    } else {
        return None;
    };
    // With --peer-auto-tls, the certificates follow from the key at each start.
    let then = if config.tls.ca_file.is_empty() {
        "wait five seconds"
    } else {
        "restart them one at a time"
    };
    Some(Opening {
        text: format!("The peer port gives all permissions to {whom}."),
        advice: format!(
            "Replace the key in `node.key`, in the data directories. Do each step on all members, \
             and {then}: add the same new key from `paxosd token` as a second line; swap the \
             lines; delete the old key."
        ),
    })
}

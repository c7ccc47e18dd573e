//! Problems with the files of tokens, keys and certificates.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_http::tls::{Expiry, Position, Renewal};
use serde::Deserialize;

use super::words::{join_names, join_with_conjunction, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{ACCESS_CHECK_NAME, QueriedNode};
use crate::cluster::Finding;
use crate::{ExposedCredentials, FailingLogins, Opening};

/// What a node reports about its tokens, keys, certificates and users. Older nodes report nothing.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Credentials {
    /// Why the node refuses the current contents of its token, key or certificate files.
    refused: Option<String>,
    /// The earliest expiry in the node's certificate chain.
    expiry: Option<Expiry>,
    /// When each certificate in the node's chain is due for renewal.
    renewals: Vec<Renewal>,
    /// The digest of the node's token file. Empty if there is no file.
    tokens: Option<String>,
    /// The names of the removed tokens that the node's token file still has.
    removed_tokens: Vec<String>,
    /// Whether the node was started with the setting `api.users`, and so authenticates callers as
    /// the cluster's users.
    obeys_users: bool,
    /// How many users the node knows.
    users: Option<u64>,
    /// Whether authentication was turned on with `auth enable`, according to a learner in the
    /// node's process.
    users_enabled: bool,
    /// The gaps in authentication that would let a caller impersonate a node.
    openings: Vec<Opening>,
    /// The users whose logins keep failing at this node.
    failing_logins: Vec<FailingLogins>,
    /// The ids of the nodes that keep calling, and are refused because no configuration lists them.
    unlisted_callers: Vec<u8>,
    /// The credentials that removed hosts may still have.
    exposed: Vec<ExposedCredentials>,
}

impl ClusterView<'_> {
    /// Reports problems with certificates, tokens, users and the authentication of peers.
    pub(super) fn check_credentials(&self, found: &mut Findings) {
        found.confirmed.extend(self.credentials_refused_finding());
        found.confirmed.extend(self.expiring_certificate_findings());
        found.confirmed.extend(self.users_ignored_finding());
        found.confirmed.extend(self.open_peer_port_findings());
        found.confirmed.extend(self.failing_login_findings());
        found.confirmed.extend(self.removed_token_finding());
        found.confirmed.extend(self.unlisted_caller_finding());
        found.confirmed.extend(self.exposed_credentials_finding());
        found.tentative.extend(self.tokens_differ_finding());
    }

    /// Returns the nodes whose reports have any `items`, and those items.
    fn reported<T>(&self, items: fn(&Credentials) -> &[T]) -> (Vec<&QueriedNode>, Vec<&T>) {
        let mut nodes = Vec::new();
        let mut found = Vec::new();
        for node in self.nodes {
            let own = node.state().map_or(&[][..], |state| items(&state.credentials));
            nodes.extend((!own.is_empty()).then_some(node));
            found.extend(own);
        }
        (nodes, found)
    }

    /// Reports processes that call as nodes although no configuration lists them.
    fn unlisted_caller_finding(&self) -> Option<Finding> {
        let (nodes, ids) = self.reported(|it| &it.unlisted_callers);
        let ids: Vec<String> = BTreeSet::from_iter(ids).iter().map(ToString::to_string).collect();
        let text = format!(
            "The nodes refuse calls from the {} {}, which no configuration lists.",
            if ids.len() == 1 { "id" } else { "ids" },
            join_with_conjunction(&ids, "and")
        );
        let advice = "If such a node belongs to the cluster, add it to the file of the other \
                      nodes. Otherwise stop it; its own log says that it is refused.";
        (!nodes.is_empty()).then(|| finding(Kind::NodeRefused, &nodes, text, advice))
    }

    /// Reports what to replace because removed hosts may still have it.
    fn exposed_credentials_finding(&self) -> Option<Finding> {
        let (nodes, exposed) = self.reported(|it| &it.exposed);
        let has_key = exposed.iter().any(|it| it.has_node_key);
        let has_certificate = exposed.iter().any(|it| it.has_certificate);
        let (kept, replaced) = match (has_key, has_certificate) {
            (false, false) => return None,
            (true, false) => ("the node key", "the key in api.node_key_file"),
            (false, true) => ("a node's certificate", "the CA in tls.ca_file"),
            (true, true) => (
                "the node key and a node's certificate",
                "the key in api.node_key_file and the CA in tls.ca_file",
            ),
        };
        let hosts: BTreeSet<String> = exposed.iter().map(|it| it.host.clone()).collect();
        let text = format!(
            "The nodes on {} were removed, but their disks may still have {kept}.",
            join_with_conjunction(&Vec::from_iter(hosts), "and")
        );
        let advice = format!(
            "Unless those disks are erased, replace {replaced}. docs/operate/security.md has the \
             steps."
        );
        Some(finding(Kind::CredentialsExposed, &nodes, text, &advice))
    }

    /// Reports each gap in authentication that would let a caller impersonate a node on the peer
    /// port.
    fn open_peer_port_findings(&self) -> Vec<Finding> {
        let mut kinds = BTreeMap::new();
        for node in self.nodes {
            let openings = node.state().into_iter().flat_map(|it| &it.credentials.openings);
            for Opening { text, advice } in openings {
                kinds.entry(text).or_insert((advice, Vec::new())).1.push(node);
            }
        }
        let findings = kinds.into_iter().map(|(text, (advice, nodes))| {
            let name = |node: &&QueriedNode| {
                self.machine_of(node).map_or(&node.target.name, |it| &it.name).clone()
            };
            let names: Vec<String> = nodes.iter().map(name).collect();
            let text = format!("{text} This concerns {}.", names.join(", "));
            finding(Kind::PeerPortOpen, &nodes, text, advice)
        });
        findings.collect()
    }

    /// Returns one finding for each user whose logins keep failing.
    fn failing_login_findings(&self) -> Vec<Finding> {
        let mut users = BTreeMap::new();
        for node in self.nodes {
            for series in node.state().iter().flat_map(|it| &it.credentials.failing_logins) {
                let user = users.entry(series.user.clone());
                let (nodes, count, _) = user.or_insert((Vec::new(), 0, series.address));
                nodes.push(node);
                *count += series.count;
            }
        }
        let advice = "Give that program the current name and password, or stop it. The lines with \
                      `audit` in the log have all addresses.";
        let findings = users.into_iter().map(|(user, (nodes, count, address))| {
            let user = user.map_or("unknown users".to_owned(), |name| {
                format!("the user `{}`", name.escape_debug())
            });
            let from = address.map_or_default(|address| format!(", for example from {address}"));
            let text = format!("Logins of {user} keep failing: {count} so far{from}.");
            finding(Kind::LoginsFail, &nodes, text, advice).with_value(count)
        });
        findings.collect()
    }

    /// Reports nodes that run without the setting `api.users`, although the cluster has users.
    fn users_ignored_finding(&self) -> Option<Finding> {
        let answering =
            self.nodes.iter().filter(|node| !node.fails_health_check(ACCESS_CHECK_NAME));
        let reports = answering.filter_map(|node| Some((node, &node.state()?.credentials)));
        let has_users = reports
            .clone()
            .any(|(_, credentials)| credentials.users_enabled || credentials.users > Some(0));
        let nodes: Vec<&QueriedNode> = reports
            .filter(|(_, credentials)| !credentials.obeys_users)
            .map(|(node, _)| node)
            .collect();
        if !has_users || nodes.is_empty() {
            return None;
        }
        let text = format!(
            "The cluster has users, but they do not count at {}. Their calls can fail there.",
            self.members_command_arguments(&nodes).replace(' ', ", "),
        );
        let advice = "Write `users: true` under `api:` in the configuration there, and restart.";
        Some(finding(Kind::UsersIgnored, &nodes, text, advice))
    }

    /// Reports the nodes whose token files have tokens that the cluster has removed.
    fn removed_token_finding(&self) -> Option<Finding> {
        let (nodes, names) = self.reported(|it| &it.removed_tokens);
        let callers: BTreeSet<_> =
            names.iter().map(|name| format!("`{}`", name.escape_debug())).collect();
        if nodes.is_empty() {
            return None;
        }
        let text = format!(
            "The token file of {} has removed tokens, which do not work: {}.",
            self.members_command_arguments(&nodes).replace(' ', ", "),
            Vec::from_iter(callers).join(", "),
        );
        let advice = "Copy the newest token file there. If the removal was a mistake, run \
                      `paxosd users readmit NAME --file FILE` on a machine.";
        Some(finding(Kind::TokenRemoved, &nodes, text, advice))
    }

    fn tokens_differ_finding(&self) -> Option<Finding> {
        let nodes =
            self.nodes_differing_from_most(|report| report.state.credentials.tokens.as_ref())?;
        let text = format!(
            "The tokens of {} differ from those of the others. A removed token may still work.",
            self.members_command_arguments(&nodes).replace(' ', ", "),
        );
        let advice = "Copy the newest token file to all machines. Running nodes follow.";
        Some(finding(Kind::TokensDiffer, &nodes, text, advice))
    }

    /// Reports nodes that refuse a file of credentials. Quotes only the first node's reason,
    /// because the others often differ only in a file name.
    fn credentials_refused_finding(&self) -> Option<Finding> {
        let reasons = self
            .nodes
            .iter()
            .filter_map(|node| Some((node, node.state()?.credentials.refused.as_ref()?)));
        let (nodes, reasons): (Vec<&QueriedNode>, Vec<&String>) = reasons.unzip();
        let (first, reason) = nodes.first().zip(reasons.first())?;
        let text = format!(
            "{} {} a file of tokens, keys or certificates. Until it is corrected, a removed token \
             may still work, and a node that stops cannot start again. {} says: {}.",
            join_names(&nodes),
            singular_or_plural(&nodes, "refuses", "refuse"),
            first.target.name,
            reason,
        );
        let advice = "Correct the file on each of these machines. There, `paxosd check FILE` with \
                      the configuration file tests it. Running nodes follow within seconds.";
        Some(finding(Kind::CredentialsRefused, &nodes, text, advice))
    }

    /// Returns one finding for the nodes' own expiring certificates, and one for each expiring CA,
    /// the earliest first.
    fn expiring_certificate_findings(&self) -> Vec<Finding> {
        let mut groups = BTreeMap::<Position, (Expiry, Vec<&QueriedNode>)>::new();
        for node in self.nodes {
            let Some(expiry) = certificate_due_for_renewal(node) else { continue };
            let group = groups.entry(expiry.position.clone());
            let (first, nodes) = group.or_insert_with(|| (expiry.clone(), Vec::new()));
            first.at_s = first.at_s.min(expiry.at_s);
            nodes.push(node);
        }
        let mut groups: Vec<_> = groups.into_values().collect();
        groups.sort_by_key(|(expiry, _)| expiry.at_s);
        groups.iter().map(|(expiry, nodes)| expiry_finding(expiry, nodes)).collect()
    }
}

/// Returns the certificate in a node's chain that is due for renewal, if any. Nodes of older
/// versions send no renewal times. For them, this uses the chain's earliest expiry, or else the
/// metric with the expiry of their own certificate.
fn certificate_due_for_renewal(node: &QueriedNode) -> Option<Expiry> {
    let report = node.report()?;
    let Credentials { expiry, renewals, .. } = &report.state.credentials;
    if !renewals.is_empty() {
        return Renewal::due(renewals).cloned();
    }
    let at_s = report.measured.certificate_ends_s;
    let own = (at_s > 0).then_some(Expiry { at_s, position: Position::Own });
    expiry.clone().or(own).filter(|expiry| expiry.days_if_soon().is_some())
}

fn expiry_finding(expiry: &Expiry, nodes: &[&QueriedNode]) -> Finding {
    let position = &expiry.position;
    let names = join_names(nodes);
    let when = expiry.when();
    let text = if *position == Position::Own && nodes.len() > 1 {
        format!("The certificates of {names} must be renewed. The first one {when}.")
    } else {
        format!("The {position} of {names} {when}.")
    };
    let (first, rest) = position.cure().split_at(1);
    let advice = format!("{}{rest}. Running nodes follow.", first.to_uppercase());
    finding(Kind::CertificateEnds, nodes, text, advice).with_value(expiry.days())
}

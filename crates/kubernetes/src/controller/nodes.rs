//! Asks the nodes from the controller's pod.
//!
//! A request over HTTP is cheap, but a secured cluster may not accept the controller's credentials,
//! and a network policy may stop it. `paxosd get` in the node's own pod always has the credentials,
//! so that is the fallback.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use paxosd_config::Config;
use paxosd_http::tls::Pem;
use paxosd_http::{Address, Bearer, Certificates, ClientLimits, HttpClient, Tls, TlsMode};
use tracing::{debug, warn};

use super::client::Client;
use super::round::Round;
use crate::json::{name_of, text_at};
use crate::objects::{Objects, paxosd_container};
use crate::observer::{AskNodes, MEMBERS_PATH, Question};
use crate::workload::Workload;

const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

const CLIENT_LIMITS: ClientLimits = ClientLimits {
    connect_timeout: Duration::from_secs(1),
    idle_timeout: Duration::from_secs(5),
    idle_per_node_max: 1,
    answer_bytes_max: 4 << 20,
};

/// The path of the program in the image.
const PROGRAM: &str = "/usr/local/bin/paxosd";

/// Asks the nodes during one round.
pub(super) struct NodeClient<'r> {
    api: &'r Client,
    objects: &'r Objects,
    /// `None` if the controller lacks the credentials that the nodes demand.
    http: Option<HttpClient>,
}

impl<'r> NodeClient<'r> {
    /// Reads the credentials in `monitoring_dir` again, because the Secret may have changed.
    pub(super) fn new(api: &'r Client, round: &'r Round, monitoring_dir: &Path) -> Self {
        let http = round.config().and_then(|config| http_client(config, monitoring_dir));
        Self { api, objects: &round.objects, http }
    }

    async fn over_http(&self, question: &Question<'_>) -> Option<String> {
        let Question { node, path, .. } = *question;
        let port = if path == MEMBERS_PATH { node.api_port } else { node.monitor_port };
        let reply =
            self.http.as_ref()?.get(&Address::new(&node.host, port), path, HTTP_TIMEOUT).await;
        let reply = reply.inspect_err(|error| debug!(%error, "asking in the pod instead")).ok()?;
        reply.status.is_success().then(|| String::from_utf8_lossy(&reply.body).into_owned())
    }

    async fn in_pod(&self, question: &Question<'_>) -> Option<String> {
        let pod = Workload::named(self.objects, question.deployment)?.pod?;
        let container = text_at(paxosd_container(pod), "/name");
        let command = [PROGRAM, "get", &question.node.name, question.path];
        let output = self.api.exec(name_of(pod), container, command).await;
        output.inspect_err(|error| warn!(%error, "cannot ask the node in {}", name_of(pod))).ok()
    }
}

impl AskNodes for NodeClient<'_> {
    async fn ask(&self, questions: &[Question<'_>]) -> Vec<Option<String>> {
        let ask = async |question| match self.over_http(question).await {
            Some(body) => Some(body),
            None => self.in_pod(question).await,
        };
        join_all(questions.iter().map(ask)).await
    }
}

/// Returns a client for the nodes of `config`, or `None` if they demand a credential that is not in
/// `monitoring_dir`.
fn http_client(config: &Config, monitoring_dir: &Path) -> Option<HttpClient> {
    let has_tls = !config.tls.ca_file.is_empty();
    let tls = if has_tls { trusting(&monitoring_dir.join("ca.crt"))? } else { Tls::default() };
    let client = HttpClient::with_tls(&CLIENT_LIMITS, tls);
    let checks_callers = !config.api.tokens_file.is_empty()
        || config.api.users
        || !config.tls.client_ca_file.is_empty();
    if !checks_callers {
        return Some(client);
    }
    let token = fs::read_to_string(monitoring_dir.join("token")).ok()?;
    Some(client.showing(Bearer::token(token.trim())?))
}

/// Returns TLS settings that trust the CAs in `ca_file`, or `None` if that file cannot be used.
fn trusting(ca_file: &Path) -> Option<Tls> {
    let authorities = fs::read_to_string(ca_file).ok()?;
    let pem = Pem { mode: TlsMode::Required, authorities, client_authorities: None, own: None };
    let tls = Tls::default();
    tls.set(Some(Arc::new(Certificates::read(pem).ok()?)));
    Some(tls)
}

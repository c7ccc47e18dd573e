//! Asks one node after another for `GET /cluster`, its report on the whole cluster.

use std::time::Duration;

use hyper::StatusCode;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Endpoint;
use crate::cli::ask::why;
use crate::cli::exit::{Exit, Failure, WRONG_CERTIFICATE};
use crate::cli::output::printable;
use crate::http::{ClientError, HttpClient, Reply};
use crate::node::client::reason;
use crate::survey::Cluster;

/// How long a node may take to answer for the whole cluster. If another node hangs, it needs more
/// than a second.
const TIMEOUT: Duration = Duration::from_secs(4);

/// If a node has not answered after this time, the next one is asked too.
const NEXT_NODE: Duration = Duration::from_millis(400);

/// What the nodes have answered.
#[derive(Debug, Default)]
pub(in crate::cli) struct Answers {
    /// The reports, each with the endpoint that sent it. Only the last one can be sufficient.
    pub reports: Vec<(Endpoint, Cluster)>,
    /// Why a node has refused the caller, or why the caller does not trust the node.
    pub refusal: Option<Failure>,
    /// A node of the first release, which has no `GET /cluster`.
    pub too_old: Option<Endpoint>,
    /// Why the other nodes gave no report.
    pub reasons: Vec<String>,
}

impl Answers {
    /// Asks `endpoints` until one sends a report that `is_sufficient`, or all have answered.
    pub(in crate::cli) async fn collect(
        client: &HttpClient,
        endpoints: Vec<Endpoint>,
        is_sufficient: impl Fn(&Cluster) -> bool,
    ) -> Self {
        let mut answers = Self::default();
        let (mut rest, mut asked) = (endpoints.into_iter(), JoinSet::new());
        let collecting = async {
            while !answers.reports.last().is_some_and(|(_, report)| is_sufficient(report)) {
                match rest.next() {
                    Some(endpoint) => drop(asked.spawn(ask(client.clone(), endpoint))),
                    None if asked.is_empty() => return,
                    None => {}
                }
                tokio::select! {
                    Some(Ok((endpoint, reply))) = asked.join_next() => answers.add(endpoint, reply),
                    () = sleep(NEXT_NODE) => {}
                }
            }
        };
        // The first node has its full time, and so its timeout is among the reasons.
        timeout(TIMEOUT + NEXT_NODE, collecting).await.ok();
        answers
    }

    fn add(&mut self, endpoint: Endpoint, reply: Result<Reply, ClientError>) {
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => {
                let reason = why(endpoint.name.as_deref(), &error);
                if reason.contains("certificate") {
                    self.refusal =
                        Some(Failure::new(Exit::Unavailable, &reason).hint(WRONG_CERTIFICATE));
                }
                return self.reasons.push(reason);
            }
        };
        let report = serde_json::from_slice::<Cluster>(&reply.body).ok();
        let report = report.filter(|it| reply.status == StatusCode::OK && !it.nodes.is_empty());
        if let Some(report) = report {
            self.reports.push((endpoint, report));
        } else if let Some(refusal) = refusal(&endpoint.to_string(), &reply) {
            self.refusal = Some(refusal);
        } else if reply.status == StatusCode::SERVICE_UNAVAILABLE
            && let Some(why) = reason(&reply.body)
        {
            let hint = "give --config in place of --url; with etcd's flags, the file is \
                        from-flags.yaml in the data directory";
            let failure = Failure::new(Exit::Unavailable, format!("{endpoint}: {why}"));
            self.refusal.get_or_insert(failure.hint(hint));
        } else {
            let status = reply.status.as_u16();
            self.reasons.push(format!("{endpoint} answers {status}, and lists no nodes"));
            if reply.status == StatusCode::NOT_FOUND {
                self.too_old = Some(endpoint);
            }
        }
    }
}

async fn ask(client: HttpClient, endpoint: Endpoint) -> (Endpoint, Result<Reply, ClientError>) {
    let reply = client.get(&endpoint.address, &endpoint.path("/cluster?fresh=true"), TIMEOUT).await;
    (endpoint, reply)
}

/// The failure for a `reply` with which `node` refuses the caller. `None` for any other reply.
pub(in crate::cli) fn refusal(node: &str, reply: &Reply) -> Option<Failure> {
    #[derive(Default, Deserialize)]
    struct Problem {
        detail: Option<String>,
        hint: Option<String>,
    }

    const TOKEN: &str = "set PAXOSD_TOKEN or PAXOSD_TOKEN_FILE to a token that may read; \
                         `paxosd token NAME --may read --file FILE` makes one, and so does \
                         a login of etcd";
    let Problem { detail, hint } = serde_json::from_slice(&reply.body).unwrap_or_default();
    let (what, hint) = match reply.status {
        StatusCode::UNAUTHORIZED => ("needs a valid token", None),
        StatusCode::FORBIDDEN => ("refuses the call", hint),
        _ => return None,
    };
    let detail = detail.unwrap_or_else(|| reply.status.to_string());
    let failure = Failure::new(Exit::Refused, format!("{node} {what}: {}", printable(&detail)));
    Some(failure.hint(printable(hint.as_deref().unwrap_or(TOKEN))))
}

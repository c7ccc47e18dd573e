//! Asks one node after another for `GET /cluster`, its report on the whole cluster.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_client::internal::{Call, Problem};
use paxosd_client::{Error, ErrorKind};
use paxosd_http::HttpClient;
use paxosd_survey::Cluster;

use crate::connect::client::{await_names, client_of};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};
use crate::output::printable;

/// How long a node may take to answer for the whole cluster. If another node hangs, it needs more
/// than a second. The client adds one.
const TIMEOUT: Duration = Duration::from_secs(3);

/// If a node has not answered after this time, the next one is asked too.
const NEXT_NODE: Duration = Duration::from_millis(400);

/// Precedes the reason in the responses of a machine that is waiting to join its cluster.
pub(crate) const WAITS_BECAUSE: &str = "this machine waits to join its cluster";

/// What the nodes have answered.
#[derive(Debug, Default)]
pub(crate) struct Answers {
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
    pub(crate) async fn collect(
        client: &HttpClient,
        endpoints: Vec<Endpoint>,
        is_sufficient: impl Fn(&Cluster) -> bool,
    ) -> Self {
        await_names(&endpoints).await;
        let mut answers = Self::default();
        let Ok(client) = client_of(client, &endpoints, TIMEOUT) else { return answers };
        let (mut turns, call) =
            (client.turns().hedge(Some(NEXT_NODE)), Call::get("/cluster?fresh=true").untimed());
        while !answers.reports.last().is_some_and(|(_, report)| is_sufficient(report))
            && let Some((node, answer)) = turns.next(&call).await
            && let Some(endpoint) = endpoints.get(node).cloned()
        {
            match answer.map(|it| serde_json::from_slice::<Cluster>(&it.body)) {
                Ok(Ok(report)) if !report.nodes.is_empty() => {
                    answers.reports.push((endpoint, report));
                }
                Ok(_) => {
                    answers.reasons.push(format!("{endpoint} answers 200, and lists no nodes"));
                }
                Err(error) => answers.add_error(endpoint, error),
            }
        }
        answers
    }

    fn add_error(&mut self, endpoint: Endpoint, error: Error) {
        let Some(problem) = error.problem() else {
            self.reasons.push(error.to_string());
            if error.kind() == ErrorKind::Certificate {
                self.refusal = Some(error.into());
            }
            return;
        };
        if let Some(refusal) = refusal(&endpoint.to_string(), problem) {
            self.refusal = Some(refusal);
        } else if problem.http_status == StatusCode::SERVICE_UNAVAILABLE
            && let Some(why) = problem.reason()
        {
            let hint = "give --config in place of --url or PAXOSD_ENDPOINTS; with etcd's flags, \
                        the file is from-flags.yaml in the data directory";
            // A machine that waits to join has no file yet.
            let hint =
                problem.hint.as_deref().filter(|_| why.contains(WAITS_BECAUSE)).unwrap_or(hint);
            let failure = Failure::new(Exit::Unavailable, format!("{endpoint}: {why}"));
            self.refusal.get_or_insert(failure.hint(printable(hint)));
        } else {
            let status = problem.http_status.as_u16();
            self.reasons.push(format!("{endpoint} answers {status}, and lists no nodes"));
            if problem.http_status == StatusCode::NOT_FOUND {
                self.too_old = Some(endpoint);
            }
        }
    }
}

/// The failure for a `problem` with which `node` refuses the caller. `None` for any other.
pub(crate) fn refusal(node: &str, problem: &Problem) -> Option<Failure> {
    const TOKEN: &str = "set PAXOSD_TOKEN or PAXOSD_TOKEN_FILE to a token that may read; \
                         `paxosd token NAME --may read --file FILE` makes one, and so does \
                         a login of etcd";
    let Problem { detail, hint, .. } = problem.clone();
    let (what, hint) = match problem.http_status {
        StatusCode::UNAUTHORIZED => ("needs a valid token", None),
        StatusCode::FORBIDDEN => ("refuses the call", hint),
        _ => return None,
    };
    let detail = detail.unwrap_or_else(|| problem.http_status.to_string());
    let failure = Failure::new(Exit::Refused, format!("{node} {what}: {}", printable(&detail)));
    Some(failure.hint(printable(hint.as_deref().unwrap_or(TOKEN))))
}

//! Requests `GET /cluster`, a node's report on the whole cluster, from one node after another.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_client::internal::{Call, Problem};
use paxosd_client::{Error, ErrorKind};
use paxosd_http::HttpClient;
use paxosd_survey::Cluster;

use crate::connect::client::{client_for_endpoints, resolve_hosts};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};
use crate::output::printable;

/// How long a node may take to report on the whole cluster. It needs more than a second if another
/// node hangs. The client library allows one more second.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// If a node has not responded after this time, the request is also sent to the next node.
const HEDGE_DELAY: Duration = Duration::from_millis(400);

/// The text that precedes the reason in the error responses of a machine while it is waiting to
/// join its cluster.
pub(crate) const WAITING_TO_JOIN_PREFIX: &str = "this machine waits to join its cluster";

/// Like `WAITING_TO_JOIN_PREFIX`, for a machine that is waiting to take over from etcd.
pub(crate) const WAITING_TO_TAKE_OVER_PREFIX: &str = "this machine waits to take over from etcd";

/// The responses of the nodes to `GET /cluster`.
#[derive(Debug, Default)]
pub(crate) struct ReportResponses {
    /// The reports, each with the endpoint that sent it. Querying stops at the first report that
    /// satisfies the caller, so such a report is always last.
    pub reports: Vec<(Endpoint, Cluster)>,
    /// The failure to report if a node has refused the caller, or the caller does not trust a
    /// node's certificate.
    pub refusal: Option<Failure>,
    /// A node of the first release, which has no `GET /cluster`.
    pub endpoint_without_report_route: Option<Endpoint>,
    /// Why the other nodes gave no report.
    pub failure_reasons: Vec<String>,
}

impl ReportResponses {
    /// Queries `endpoints` until one sends a report that `is_sufficient`, or all have been tried.
    pub(crate) async fn collect(
        client: &HttpClient,
        endpoints: Vec<Endpoint>,
        is_sufficient: impl Fn(&Cluster) -> bool,
    ) -> Self {
        resolve_hosts(&endpoints).await;
        let mut responses = Self::default();
        let Ok(client) = client_for_endpoints(client, &endpoints, REPORT_TIMEOUT) else {
            return responses;
        };
        let mut turns = client.turns().hedge(Some(HEDGE_DELAY));
        let call = Call::get("/cluster?fresh=true").untimed();
        while !responses.reports.last().is_some_and(|(_, report)| is_sufficient(report))
            && let Some((node, result)) = turns.next(&call).await
            && let Some(endpoint) = endpoints.get(node).cloned()
        {
            match result.map(|response| serde_json::from_slice::<Cluster>(&response.body)) {
                Ok(Ok(report)) if !report.nodes.is_empty() => {
                    responses.reports.push((endpoint, report));
                }
                Ok(_) => {
                    responses
                        .failure_reasons
                        .push(format!("{endpoint} answers 200, and lists no nodes"));
                }
                Err(error) => responses.add_error(endpoint, error),
            }
        }
        responses
    }

    fn add_error(&mut self, endpoint: Endpoint, error: Error) {
        let Some(problem) = error.problem() else {
            self.failure_reasons.push(error.to_string());
            if error.kind() == ErrorKind::Certificate {
                self.refusal = Some(error.into());
            }
            return;
        };
        if let Some(refusal) = auth_failure(&endpoint.to_string(), problem) {
            self.refusal = Some(refusal);
        } else if problem.http_status == StatusCode::SERVICE_UNAVAILABLE
            && let Some(why) = problem.reason()
        {
            let hint = "give --config in place of --url or PAXOSD_ENDPOINTS; with etcd's flags, \
                        the file is from-flags.yaml in the data directory";
            // The advice to use `--config` does not fit a waiting machine, which has no
            // configuration file yet. Show the hint from that machine's response instead.
            let is_waiting =
                why.contains(WAITING_TO_JOIN_PREFIX) || why.contains(WAITING_TO_TAKE_OVER_PREFIX);
            let hint = problem.hint.as_deref().filter(|_| is_waiting).unwrap_or(hint);
            let failure = Failure::new(Exit::Unavailable, format!("{endpoint}: {why}"));
            self.refusal.get_or_insert(failure.hint(printable(hint)));
        } else {
            let status = problem.http_status.as_u16();
            self.failure_reasons.push(format!("{endpoint} answers {status}, and lists no nodes"));
            if problem.http_status == StatusCode::NOT_FOUND {
                self.endpoint_without_report_route = Some(endpoint);
            }
        }
    }
}

/// Returns the failure for a `problem` with status 401 or 403 from `node`, and `None` for any other
/// status.
pub(crate) fn auth_failure(node: &str, problem: &Problem) -> Option<Failure> {
    const TOKEN_HINT: &str = "set PAXOSD_TOKEN or PAXOSD_TOKEN_FILE to a token that may read. If \
        you have an etcd user, post {\"name\":\"USER\",\"password\":\"PASSWORD\"} to \
        /v3/auth/authenticate to get a token. If the nodes have a token file, `paxosd token NAME \
        --may read --file FILE` adds a token to it";
    let Problem { detail, hint, .. } = problem.clone();
    let (what, hint) = match problem.http_status {
        StatusCode::UNAUTHORIZED => ("needs a valid token", None),
        StatusCode::FORBIDDEN => ("refuses the call", hint),
        _ => return None,
    };
    let detail = detail.unwrap_or_else(|| problem.http_status.to_string());
    let failure = Failure::new(Exit::Refused, format!("{node} {what}: {}", printable(&detail)));
    Some(failure.hint(printable(hint.as_deref().unwrap_or(TOKEN_HINT))))
}

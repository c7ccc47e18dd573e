//! Serves gRPC's standard health service, which load balancers and Kubernetes query.

use std::time::Duration;

use paxosd_etcd::messages::{HealthCheckRequest, HealthCheckResponse, ServingStatus};
use paxosd_etcd::{Code, Error};
use tokio::time::sleep;

use super::EtcdCall;
use super::format::ResponseStream;
use super::lease::server_stopped_error;

/// The service names that a caller can query. The empty name means the whole server.
const KNOWN_SERVICE_NAMES: [&str; 9] = [
    "",
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Cluster",
    "etcdserverpb.Maintenance",
    "etcdserverpb.Auth",
    "v3lockpb.Lock",
    "v3electionpb.Election",
];

/// How often a stream checks whether the status has changed.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl EtcdCall {
    pub(super) fn check_health(
        &self,
        request: &HealthCheckRequest,
    ) -> Result<HealthCheckResponse, Error> {
        let status = self.serving_status(KNOWN_SERVICE_NAMES.contains(&request.service.as_str()));
        if status == ServingStatus::ServiceUnknown {
            return Err(Error::new(Code::NotFound, "unknown service"));
        }
        Ok(HealthCheckResponse { status })
    }

    /// Sends the status at once, and again whenever it changes.
    pub(super) async fn watch_health(
        self,
        request: HealthCheckRequest,
        mut responses: ResponseStream,
    ) {
        let is_known_service = KNOWN_SERVICE_NAMES.contains(&request.service.as_str());
        drop(request);
        let closing = &self.service.shared.closing;
        let mut sent = None;
        loop {
            // Read whether the node is stopping before computing the status. The last status that
            // is sent before the loop ends is then always `NotServing`.
            let is_closing = closing.is_cancelled();
            let status = self.serving_status(is_known_service);
            if sent.replace(status) != Some(status) {
                responses.send(&HealthCheckResponse { status }).await;
            }
            if is_closing {
                return responses.end(Err(server_stopped_error())).await;
            }
            closing.run_until_cancelled(sleep(STATUS_POLL_INTERVAL)).await;
        }
    }

    fn serving_status(&self, is_known_service: bool) -> ServingStatus {
        let shared = &self.service.shared;
        if !is_known_service {
            ServingStatus::ServiceUnknown
        } else if shared.closing.is_cancelled() || shared.is_cut_off() {
            ServingStatus::NotServing
        } else {
            ServingStatus::Serving
        }
    }
}

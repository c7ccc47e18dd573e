//! `paxosd archive retire`: tells the learners that the continuous backup (archive) is no longer
//! needed. They then discard the progress that the archiving processes have reported.

use std::path::Path;
use std::time::Duration;

use hyper::Method;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::Env;
use paxosd_core::types::Role;
use serde::Deserialize;

use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::Nodes;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::Failure;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A learner's response to the request to discard the archivers' progress reports.
#[derive(Deserialize)]
struct RetireResponse {
    /// The learner's setting `backup.max_age_s`. If it is above 0, the cluster still expects an
    /// archive.
    max_age_s: u64,
}

/// Sends the request to the first learner that responds, which passes it on to the other learners.
pub(super) async fn retire_archivers(
    urls: &[Endpoint],
    config: Option<&Path>,
    env: &Env,
) -> Result<(), Failure> {
    let nodes = Nodes::find(urls, config, env).await?;
    let learners = nodes.with_role(Role::Learner).map(|it| &it.api);
    let call = Call::new(Effect::None, Method::DELETE, "/backup/reports").untimed();
    let retired = client_for_endpoints(&nodes.client, learners, RESPONSE_TIMEOUT)?
        .call::<RetireResponse>(call)
        .await?;
    if retired.max_age_s > 0 {
        output::print_to_stderr(
            "warning: backup.max_age_s still demands an archive; remove that setting",
        );
    }
    output::print_line(
        "The cluster forgets its archivers, unless they still run. Their archives stay.",
    )
}

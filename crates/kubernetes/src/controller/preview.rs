//! Says what the controller would do with a file, without changing anything.

use serde_json::json;

use super::client::{Client, ConnectError};
use super::explain::{describe_deleted_claims, describe_reuse, describe_risk};
use super::round::Round;
use crate::accepted::listing_of;
use crate::edit::{Edit, NodeChange};
use crate::{CONFIG_MAP, FILE_KEY, join};

/// Why there is no list of steps.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    /// This process does not run in the controller's pod.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The objects cannot be read, or there is no accepted file.
    #[error("{0}")]
    Unavailable(String),
    /// The file has these mistakes.
    #[error("the controller would reject this file:\n{0}")]
    Rejected(String),
}

/// Lists what the controller would do if `file` were in the `ConfigMap`, one step per line.
///
/// # Errors
/// When the controller would reject the file, or Kubernetes cannot be asked.
pub async fn preview(file: &str) -> Result<String, PreviewError> {
    preview_with(&Client::in_cluster()?, file).await
}

pub(super) async fn preview_with(api: &Client, file: &str) -> Result<String, PreviewError> {
    let read = Round::read(api).await;
    let mut objects = read.map_err(|error| PreviewError::Unavailable(error.to_string()))?.objects;
    let data = json!({FILE_KEY: file});
    objects.extend([json!({"kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": data})]);
    let round = Round::of(objects, api.namespace());
    let config = round.edited.as_ref().map_err(|errors| {
        PreviewError::Rejected(join(errors.iter().map(ToString::to_string), "\n"))
    })?;
    let situation = round.situation(false);
    let (Some(ledger), Some(accepted)) = (situation.ledger, round.accepted.config(&round.env))
    else {
        let message = "the controller has not accepted a file yet, with which to compare this one";
        return Err(PreviewError::Unavailable(message.to_owned()));
    };
    let deployed = round.objects.pods().map(|pod| pod.name.to_owned()).collect();
    ledger
        .admit(&listing_of(config), &deployed, &situation.claimed, situation.changes_settings)
        .map_err(|reuse| PreviewError::Rejected(describe_reuse(&reuse, &round)))?;
    let edit = Edit::between(&accepted, config)
        .map_err(|errors| PreviewError::Rejected(errors.to_string()))?;
    let mut steps: Vec<String> = edit.settings.iter().map(|it| format!("set {it}")).collect();
    for change in [NodeChange::Add, NodeChange::Move, NodeChange::Restart, NodeChange::Remove] {
        let names = edit.names(change);
        steps.extend(
            (!names.is_empty()).then(|| format!("{} {}", change.as_str(), names.join(" "))),
        );
    }
    if steps.is_empty() {
        steps.push("the settings and the nodes stay as they are".to_owned());
    }
    steps.extend(describe_risk(config).into_iter().chain(describe_deleted_claims(&round)));
    Ok(join(steps, "\n"))
}

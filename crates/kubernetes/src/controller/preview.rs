//! Says what the controller would do with a file, without changing anything.

use paxosd_core::rollout::{Action, Controller, Outcome, Situation};
use serde_json::json;

use super::api::{Api, ConnectError};
use super::explain::describe_reuse;
use super::round::Round;
use crate::edit::{Edit, NodeChange};
use crate::{CONFIG_MAP, Clock, FILE_KEY, SAFE_ACCEPTORS_MIN, join};

/// Why there is no list of steps.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    /// This process does not run in the controller's pod.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The objects cannot be read.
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
    preview_with(&Api::in_cluster()?, file).await
}

pub(super) async fn preview_with(api: &Api, file: &str) -> Result<String, PreviewError> {
    let read = Round::read(api).await;
    let mut objects = read.map_err(|error| PreviewError::Unavailable(error.to_string()))?.objects;
    let data = json!({FILE_KEY: file});
    objects.extend([json!({"kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": data})]);
    let round = Round::of(objects, api.namespace());
    let config = round.edited.as_ref().map_err(|errors| {
        PreviewError::Rejected(join(errors.iter().map(ToString::to_string), "\n"))
    })?;
    let situation = Situation { has_other_image: false, ..round.situation(false) };
    let action = Controller::default().decide(Clock::start().now(), &situation, &round.observed());
    if let Action::Report(Outcome::Reused(reuse)) = action {
        return Err(PreviewError::Rejected(describe_reuse(&reuse, &round)));
    }
    let accepted = round.accepted.config(&round.env);
    let edit = accepted.and_then(|old| Edit::between(&old, config).ok()).unwrap_or_default();
    let mut steps: Vec<String> = edit.settings.iter().map(|it| format!("set {it}")).collect();
    for change in [NodeChange::Add, NodeChange::Restart, NodeChange::Remove] {
        let names = edit.names(change);
        steps.extend(
            (!names.is_empty()).then(|| format!("{} {}", change.as_str(), names.join(" "))),
        );
    }
    if steps.is_empty() {
        steps.push("the settings and the nodes stay as they are".to_owned());
    }
    if config.acceptors().len() < SAFE_ACCEPTORS_MIN {
        steps.push("warning: if one acceptor fails, nothing can be written".to_owned());
    }
    Ok(join(steps, "\n"))
}

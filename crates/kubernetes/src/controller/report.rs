//! Publishes the state of the edit: in the `ConfigMap` `paxos-controller`, as an Event of the
//! edited `ConfigMap`, and in the log.
//!
//! The nodes mount that `ConfigMap`, which is how `paxosd why` and the metrics learn the state.

use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_core::rollout::Confirmed;
use paxosd_core::types::Instant;
pub(super) use paxosd_survey::ControllerState as State;
use serde_json::{Value, json};
use tracing::{info, warn};

use super::client::Client;
use super::round::Round;
use crate::api::{ApiError, Call, Kubernetes as _};
use crate::json::{set, text_at, value_at, version_of};
use crate::{CONFIG_MAP, CONTROLLER};

/// An unchanged report is written again after this many seconds, to show that the controller runs.
const HEARTBEAT_INTERVAL_S: u64 = 30;

/// The maximum length of a reason, in characters. A broken file can have a mistake in every line.
const REASON_CHARS_MAX: usize = 4000;

/// The state of one version of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) state: State,
    reason: String,
    /// The digest of the file that the report is about.
    pub(crate) file: String,
    /// The `resourceVersion` of the `ConfigMap` that the report is about. Unlike the digest,
    /// kubectl can compare it.
    version: String,
    /// When this state and reason began, in RFC 3339.
    since: String,
    /// When the report was written, in seconds since 1970.
    heartbeat_s: u64,
    /// The leader's first confirmation of the members, for the next process of the controller.
    pub(super) confirmed: Option<Confirmed>,
    /// Whether `file` has been applied, even if the state has changed since.
    pub(super) was_applied: bool,
}

impl Report {
    /// Creates the report on the file of `round`.
    pub(super) fn new(
        state: State,
        reason: &str,
        confirmed: Option<Confirmed>,
        round: &Round,
    ) -> Self {
        let now = SystemTime::now();
        let file = round.file_digest();
        let unchanged =
            round.report.as_ref().filter(|old| old.is(state, reason) && old.file == file);
        let since = match unchanged {
            Some(old) => old.since.clone(),
            None => humantime::format_rfc3339_seconds(now).to_string(),
        };
        let heartbeat_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let version = round.file_version().to_owned();
        // A failure or a deleted claim changes the state, but does not undo the edit.
        let was_applied = state == State::Applied || round.was_applied();
        let reason = shortened(reason);
        Self { state, reason, file, version, since, heartbeat_s, confirmed, was_applied }
    }

    pub(crate) fn parse(config_map: &Value) -> Option<Self> {
        let text = |pointer| text_at(config_map, pointer);
        Some(Self {
            state: State::ALL.into_iter().find(|state| state.word() == text("/data/state"))?,
            reason: text("/data/reason").to_owned(),
            file: text("/data/file").to_owned(),
            was_applied: text("/data/was_applied") == "true",
            version: text("/data/version").to_owned(),
            since: text("/data/since").to_owned(),
            heartbeat_s: text("/data/heartbeat").parse().ok()?,
            confirmed: text("/data/confirmed").split_once(' ').and_then(|(version, nanos)| {
                let at = Instant::from_nanos(nanos.parse().ok()?);
                Some(Confirmed { at, file_version: version.to_owned() })
            }),
        })
    }

    /// Returns whether the report has this `state` and `reason`.
    pub(super) fn is(&self, state: State, reason: &str) -> bool {
        self.state == state && self.reason == shortened(reason)
    }

    /// Stores the report if it is new or its heartbeat is due. `has_acted` says whether the reason
    /// describes an action, which always gets an Event.
    pub(super) async fn publish(
        &self,
        api: &Client,
        round: &Round,
        has_acted: bool,
    ) -> Result<(), ApiError> {
        let same_state =
            round.report.as_ref().filter(|old| (old.state, &old.file) == (self.state, &self.file));
        let same_reason = same_state.filter(|old| old.reason == self.reason);
        let is_fresh =
            |old: &Self| old.heartbeat_s.abs_diff(self.heartbeat_s) < HEARTBEAT_INTERVAL_S;
        let is_same = |old: &Self| old.confirmed == self.confirmed && old.version == self.version;
        if same_reason.is_some_and(|old| is_fresh(old) && is_same(old)) {
            return Ok(());
        }
        api.call(Call::Write(&self.to_config_map(round))).await?;
        if same_reason.is_none() {
            info!(state = self.state.word(), "{}", self.reason);
            // What an edit in progress waits for changes every few seconds.
            let is_news = has_acted || same_state.is_none() || self.state != State::InProgress;
            if is_news && let Err(error) = api.call(Call::Write(&self.to_event(round))).await {
                warn!(%error, "the report has no Event");
            }
        }
        Ok(())
    }

    fn to_config_map(&self, round: &Round) -> Value {
        let stored = round.objects.get("ConfigMap", CONTROLLER).map_or("", version_of);
        let mut object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": CONTROLLER, "resourceVersion": stored},
            "data": {
                "state": self.state.word(),
                "reason": self.reason,
                "file": self.file,
                "was_applied": self.was_applied.to_string(),
                "version": self.version,
                "result": format!("{} {}", self.version, self.state.word()),
                "since": self.since,
                "heartbeat": self.heartbeat_s.to_string(),
            },
        });
        if let Some(Confirmed { at, file_version }) = &self.confirmed {
            set(&mut object, &["data", "confirmed"], format!("{file_version} {}", at.as_nanos()));
        }
        object
    }

    /// Returns the Event that `kubectl describe configmap paxos-config` shows.
    fn to_event(&self, round: &Round) -> Value {
        let edited = round.objects.get("ConfigMap", CONFIG_MAP).unwrap_or(&Value::Null);
        let (event_type, reason) = event_fields(self.state);
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"generateName": format!("{CONFIG_MAP}.x")},
            "involvedObject": {
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "name": CONFIG_MAP,
                "namespace": round.namespace,
                "uid": value_at(edited, "/metadata/uid"),
            },
            "type": event_type,
            "reason": reason,
            "message": self.reason,
            "source": {"component": CONTROLLER},
            "firstTimestamp": self.since,
            "lastTimestamp": self.since,
            "count": 1,
        })
    }
}

/// Returns the type and the reason of the Event for `state`.
const fn event_fields(state: State) -> (&'static str, &'static str) {
    match state {
        State::Applied => ("Normal", "Applied"),
        State::InProgress => ("Normal", "InProgress"),
        State::Waiting => ("Warning", "Waiting"),
        State::Rejected => ("Warning", "Rejected"),
    }
}

/// Returns the beginning of `reason`, without the control characters that a file could smuggle into
/// a terminal.
fn shortened(reason: &str) -> String {
    let printable = |letter: char| if letter.is_control() && letter != '\n' { '?' } else { letter };
    reason.chars().take(REASON_CHARS_MAX).map(printable).collect()
}

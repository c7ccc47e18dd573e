//! Serves `GET /requests/{id}`, which reports the outcome of an earlier write to the list or the
//! keys.

use hyper::StatusCode;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{Ballot, Slot};
use paxosd_http::Problem;
use paxosd_http::body::json as json_response;
use serde_json::json;

use super::{ListService, ValuesService};
use crate::request::parse_request_id;
use crate::response::{HttpResult, RawJsonFields};

impl ListService {
    /// Handles `GET /requests/{id}` on a client node or a proposer: reports the outcome of an
    /// earlier write. If the write is no longer being retried, this node's gateway cancels it, so
    /// that the reported outcome is final.
    pub(crate) async fn request_outcome(&self, id: &str) -> HttpResult {
        let id = parse_request_id(id)?;
        let (outcome, chosen) = self.list.outcome(id).await?;
        let fields = outcome_fields(outcome, chosen).with("request_id", &id.to_string());
        Ok(json_response(StatusCode::OK, &fields))
    }
}

impl ValuesService {
    /// Handles `GET /requests/{id}` on a learner: reports the outcome according to the log.
    /// Gateways use this route.
    pub(crate) async fn outcome(&self, id: &str) -> HttpResult {
        let command = parse_request_id(id)?;
        let verdict = self.learner.verdict(command).await?;
        let verdict = verdict.ok_or_else(|| Problem::not_found(&format!("request {id}")))?;
        let mut body = outcome_fields(verdict.outcome, verdict.chosen);
        if let Some(target) = verdict.cancel {
            body = body.with("cancel", &target.to_string());
        }
        Ok(json_response(StatusCode::OK, &body))
    }
}

/// Returns the JSON fields that describe `outcome`. If the request was applied, `chosen` adds its
/// slot and the ballot at which it was chosen.
fn outcome_fields(outcome: Outcome, chosen: Option<(Slot, Ballot)>) -> RawJsonFields {
    let state = RawJsonFields::of(json!({ "state": outcome.state() }));
    let applied = match (outcome.indices(), outcome.revision()) {
        (Some((first, last)), _) => state
            .with("index", &first.get())
            .with("first_index", &first.get())
            .with("last_index", &last.get()),
        (None, Some(revision)) => state.with("revision", &revision.get()),
        (None, None) => return state,
    };
    let Some((slot, ballot)) = chosen else { return applied };
    applied.with("slot", &slot.get()).with("proposal_number", &ballot.proposal_number())
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::{Index, Revision};
    use paxosd_node::client::Described;

    use super::*;

    #[test]
    fn a_gateway_parses_the_outcome_that_a_learner_reports() {
        let (first, last) = (Index::new(3), Index::new(5));
        let revision = Revision::new(7);
        let chosen = Some((Slot::new(9), Ballot::from_proposal_number(701).unwrap()));
        for (outcome, chosen) in [
            (Outcome::Applied { first, last }, chosen),
            (Outcome::Applied { first, last }, None),
            (Outcome::Keys { before: revision, after: revision }, chosen),
            (Outcome::NotApplied, None),
            (Outcome::Pending, None),
            (Outcome::Unknown, None),
        ] {
            let text = serde_json::to_string(&outcome_fields(outcome, chosen)).unwrap();
            let read: Described = serde_json::from_str(&text).unwrap();
            assert_eq!((read.outcome(), read.chosen()), (outcome, chosen), "{text}");
        }
    }

    #[test]
    fn every_outcome_has_a_state_and_only_applied_ones_have_indices() {
        let (first, last) = (Index::new(3), Index::new(5));
        for (outcome, text) in [
            (Outcome::KeyReused, r#"{"state":"not_applied"}"#),
            (Outcome::Forgotten, r#"{"state":"unknown"}"#),
            (
                Outcome::TargetApplied { first, last },
                r#"{"first_index":3,"index":3,"last_index":5,"state":"applied"}"#,
            ),
        ] {
            assert_eq!(serde_json::to_string(&outcome_fields(outcome, None)).unwrap(), text);
        }
    }
}

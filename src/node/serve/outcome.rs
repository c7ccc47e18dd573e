//! Writes the outcome of a request as JSON fields, and reads them back.

use serde::Deserialize;
use serde_json::json;

use super::common::Fields;
use crate::paxos::state_machine::Outcome;
use crate::types::{Ballot, Index, Revision, Slot};

/// The fields that describe `outcome`. If the request was applied, `chosen` adds its slot and the
/// ballot at which it was chosen.
pub(in crate::node) fn describe(outcome: Outcome, chosen: Option<(Slot, Ballot)>) -> Fields {
    let state = Fields::of(json!({ "state": outcome.state() }));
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

/// The same fields, as a gateway reads them from a learner.
#[derive(Debug, Deserialize)]
pub(in crate::node) struct Described {
    state: String,
    /// The command to cancel, if nobody retries it any more.
    #[serde(default)]
    pub(in crate::node) cancel: Option<String>,
    #[serde(default)]
    first_index: Option<u64>,
    #[serde(default)]
    last_index: Option<u64>,
    /// In place of the indices, if the request wrote a key.
    #[serde(default)]
    revision: Option<u64>,
    #[serde(default)]
    slot: Option<u64>,
    #[serde(default)]
    proposal_number: Option<u64>,
}

impl Described {
    /// The outcome that the learner has described.
    pub(in crate::node) fn outcome(&self) -> Outcome {
        match (self.state.as_str(), self.first_index, self.last_index) {
            ("applied", Some(first), Some(last)) => {
                Outcome::Applied { first: Index::new(first), last: Index::new(last) }
            }
            ("applied", ..) => {
                let revision = Revision::new(self.revision.unwrap_or_default());
                Outcome::Keys { before: revision, after: revision }
            }
            ("not_applied", ..) => Outcome::NotApplied,
            ("pending", ..) => Outcome::Pending,
            _ => Outcome::Unknown,
        }
    }

    /// The slot of the request and its ballot, if the learner knew them.
    pub(in crate::node) fn chosen(&self) -> Option<(Slot, Ballot)> {
        let ballot = Ballot::from_proposal_number(self.proposal_number?).ok()?;
        Some((Slot::new(self.slot?), ballot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_passes_on_what_a_learner_says() {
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
            let text = serde_json::to_string(&describe(outcome, chosen)).unwrap();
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
            assert_eq!(serde_json::to_string(&describe(outcome, None)).unwrap(), text);
        }
    }
}

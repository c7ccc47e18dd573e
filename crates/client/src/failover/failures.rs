//! Collects the errors of the nodes, and makes one error out of them.

use crate::{Error, ErrorKind, Outcome};

/// What went wrong when no node did what was asked.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The response of a node that says the most.
    refusal: Option<Error>,
    /// Why the other nodes gave no response.
    silence: Vec<Error>,
}

impl Failures {
    /// Returns whether another node may do better.
    pub(super) fn add(&mut self, error: Error) -> bool {
        let may_go_on = error.is_temporary() || error.kind() == ErrorKind::OtherCluster;
        // What a later node says does not tell what an earlier one did, or why the leader refused.
        let weight = |it: &Error| {
            (
                it.outcome() == Outcome::Unknown,
                !it.is_temporary(),
                it.kind() != ErrorKind::NotLeader,
            )
        };
        if error.problem().is_none() {
            self.silence.push(error);
        } else if self.refusal.as_ref().is_none_or(|earlier| weight(earlier) <= weight(&error)) {
            self.refusal = Some(error);
        }
        may_go_on
    }

    /// Adds why no further node got the write: their `probes` failed.
    pub(super) fn add_probes(&mut self, probes: Self) {
        self.silence.extend(probes.silence);
        self.refusal = self.refusal.take().or(probes.refusal);
    }

    pub(super) fn sum_up(self) -> Error {
        let Self { refusal, silence } = self;
        let find = |kinds: &[ErrorKind]| {
            kinds.iter().copied().find(|kind| silence.iter().any(|it| it.kind() == *kind))
        };
        let lasting =
            find(&[ErrorKind::KeyTooLong, ErrorKind::InvalidInput, ErrorKind::ResponseTooLarge]);
        let kind = lasting
            .or(find(&[ErrorKind::Certificate, ErrorKind::NoResponse, ErrorKind::Unreachable]))
            .or(silence.first().map(Error::kind))
            .unwrap_or(ErrorKind::Unreachable);
        let in_doubt = silence.iter().any(|it| it.outcome() == Outcome::Unknown);
        let mut lines: Vec<String> = silence.iter().map(Error::to_string).collect();
        let refusal = refusal.filter(|it| lasting.is_none() || it.outcome() == Outcome::Unknown);
        match &refusal {
            Some(refusal) if in_doubt => lines.push(refusal.to_string()),
            Some(refusal) if refusal.kind() == ErrorKind::NotLeader => {
                lines.insert(0, format!("no leader has answered\n  {refusal}"));
            }
            Some(refusal) => lines = vec![refusal.to_string()],
            None => {}
        }
        let mut error = refusal.unwrap_or_else(|| Error::new(kind, ""));
        error.0.message = lines.join("\n  ");
        if in_doubt { error.with_outcome(Outcome::Unknown) } else { error }
    }
}

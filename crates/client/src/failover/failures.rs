//! Collects the errors of a call's attempts, and combines them into one error for the caller.

use crate::{Error, ErrorKind, Outcome};

/// The errors of the attempts of one call.
#[derive(Debug, Default)]
pub(super) struct AttemptErrors {
    /// The most informative error response so far.
    best_error_response: Option<Error>,
    /// The errors of attempts that received no usable response.
    transport_errors: Vec<Error>,
}

impl AttemptErrors {
    /// Records the error of an attempt. Returns whether it is worth trying another node.
    pub(super) fn record_and_check_retryable(&mut self, error: Error) -> bool {
        let may_try_next = error.is_temporary() || error.kind() == ErrorKind::OtherCluster;
        // Keep the error with the highest priority. A later response must not hide that an earlier
        // attempt may have been applied, or why the leader refused.
        let priority = |error: &Error| {
            (
                error.outcome() == Outcome::Unknown,
                !error.is_temporary(),
                error.kind() != ErrorKind::NotLeader,
            )
        };
        if error.problem().is_none() {
            self.transport_errors.push(error);
        } else if self
            .best_error_response
            .as_ref()
            .is_none_or(|earlier| priority(earlier) <= priority(&error))
        {
            self.best_error_response = Some(error);
        }
        may_try_next
    }

    /// Adds the errors of failed health `probes`, which explain why the write was not sent to
    /// another node.
    pub(super) fn add_probe_errors(&mut self, probes: Self) {
        self.transport_errors.extend(probes.transport_errors);
        self.best_error_response = self.best_error_response.take().or(probes.best_error_response);
    }

    /// Combines the errors into one. Its outcome is unknown if any attempt may have been applied.
    pub(super) fn into_error(self) -> Error {
        let Self { best_error_response: refusal, transport_errors } = self;
        let find = |kinds: &[ErrorKind]| {
            kinds
                .iter()
                .copied()
                .find(|kind| transport_errors.iter().any(|error| error.kind() == *kind))
        };
        let permanent_kind =
            find(&[ErrorKind::KeyTooLong, ErrorKind::InvalidInput, ErrorKind::ResponseTooLarge]);
        let kind = permanent_kind
            .or(find(&[ErrorKind::Certificate, ErrorKind::NoResponse, ErrorKind::Unreachable]))
            .or(transport_errors.first().map(Error::kind))
            .unwrap_or(ErrorKind::Unreachable);
        let in_doubt = transport_errors.iter().any(|error| error.outcome() == Outcome::Unknown);
        let mut lines: Vec<String> = transport_errors.iter().map(Error::to_string).collect();
        let refusal =
            refusal.filter(|error| permanent_kind.is_none() || error.outcome() == Outcome::Unknown);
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

//! Messages about the outcome of a write: its confirmation, or why it failed or is in doubt.

use paxosd_client::{Error, ErrorKind, Written};

use super::exit::{Exit, Failure};

/// Returns a function that converts the error of a write into a failure. If the outcome is unknown,
/// the failure begins with "it is not known whether" and `what`, and has `hint` as its first hint.
pub(crate) fn write_error_mapper(what: &str, hint: &str) -> impl FnOnce(Error) -> Failure {
    move |error| {
        let failure = Failure::from(error);
        if failure.exit == Exit::Unknown {
            failure
                .with_headline(&format!("it is not known whether {what}"))
                .prepend_hint(hint.into())
        } else if failure.has_error_kind(ErrorKind::ConditionFailed) {
            failure.with_headline("the condition does not hold, so nothing was changed")
        } else {
            failure
        }
    }
}

pub(crate) fn format_written_revision(written: Written) -> String {
    format!("ok: revision {}", written.revision)
}

//! Derives the exit code and the hint from an error of the client library.

use paxosd_client::{Error, ErrorKind, Outcome};

use super::hints;
use crate::output::exit::{Exit, Failure, IS_CLUSTER_RUNNING_HINT, WRONG_CERTIFICATE_HINT};

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let node_hint =
            || hints::rewrite_routes_as_commands(error.hint()?, error.problem()?.node.as_deref());
        let own_hint = hint_for(error.kind()).filter(|_| error.outcome() != Outcome::Unknown);
        let hint = own_hint.map(str::to_owned).or_else(node_hint);
        Self { exit: exit_of(&error), message: error.to_string(), hint, cause: Some(error) }
    }
}

/// Returns the exit code for a command that has failed with `error`.
#[expect(clippy::wildcard_enum_match_arm, reason = "the library may add kinds")]
fn exit_of(error: &Error) -> Exit {
    match error.kind() {
        ErrorKind::InvalidResponse
        | ErrorKind::ListReplaced
        | ErrorKind::LockLost
        | ErrorKind::LockUnconfirmed => Exit::Error,
        _ if error.outcome() == Outcome::Unknown => Exit::Unknown,
        ErrorKind::InvalidInput => Exit::Usage,
        kind if error.is_temporary() || kind == ErrorKind::ResponseTooLarge => Exit::Unavailable,
        _ => Exit::Refused,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "for the others, the node has the hint")]
const fn hint_for(kind: ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::Unreachable => IS_CLUSTER_RUNNING_HINT,
        ErrorKind::NoResponse => "`paxosd status` shows which nodes are down",
        ErrorKind::Certificate => WRONG_CERTIFICATE_HINT,
        ErrorKind::NotLeader => "`paxosd why` says what to do",
        ErrorKind::OtherCluster => {
            "correct the addresses in the configuration, or name another file"
        }
        ErrorKind::KeyTooLong => "use a shorter key",
        ErrorKind::ResponseTooLarge => "ask for less at once",
        ErrorKind::LockTaken => "wait longer with --wait",
        ErrorKind::ListReplaced => "was the cluster restored or wiped, or is this another cluster?",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_and_the_outcome_give_the_exit_code() {
        for (kind, certain, in_doubt) in [
            (ErrorKind::Refused, Exit::Refused, Exit::Unknown),
            (ErrorKind::Unavailable, Exit::Unavailable, Exit::Unknown),
            (ErrorKind::InvalidResponse, Exit::Error, Exit::Error),
        ] {
            assert_eq!(exit_of(&Error::not_sent(kind, "")), certain);
            assert_eq!(exit_of(&Error::maybe_sent(kind, "")), in_doubt);
        }
    }
}

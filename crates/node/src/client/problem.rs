//! Turns a [`CallError`] into an HTTP problem document.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_core::kv::Refusal;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::FormatVersion;
use paxosd_http::Problem;

use super::{CallError, Rejection};

/// How long a caller should wait before it retries.
pub const RETRY: Duration = Duration::from_secs(1);

/// How long a caller should wait before it retries, if an operator must repair the node first.
pub const FAULT_RETRY: Duration = Duration::from_secs(60);

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let detail = (!matches!(error, CallError::Denied { .. })).then(|| error.to_string());
        detail.into_iter().fold(problem_without_detail(error), Self::detail)
    }
}

/// Builds the problem document for `error`, without its `detail` field.
fn problem_without_detail(error: CallError) -> Problem {
    match error {
        CallError::Stopping => stopping(),
        CallError::Denied { denial, .. } => denial.into(),
        CallError::TooManyInFlight(_) => {
            Problem::too_many_requests("Too many requests in flight", RETRY)
        }
        CallError::TooLarge { bytes, bytes_max } => {
            too_large("limits.frame_bytes_max", bytes_max, Some(bytes))
                .hint("use shorter keys and values, or fewer of them; a condition repeats its key")
        }
        CallError::Refused(refusal) => refused(refusal),
        CallError::KeyReused(id) => Problem::unprocessable(error.to_string())
            .outcome(Outcome::KeyReused)
            .request_id(id.to_string())
            .hint(
                "this key has appended a value already. A retry must repeat its text byte for \
                 byte, with the fields in the same order; only a new value takes a new key",
            ),
        CallError::AlreadySent { id, last_line } => {
            not_applied(Problem::conflict("The lines were already sent"))
                .request_id(id.to_string())
                .member("last_line", last_line)
                .hint("send only the later lines; another file takes another key")
        }
        CallError::NotApplied { id, why } => {
            not_applied(problem_for_rejection(why)).request_id(id.to_string())
        }
        CallError::Unknown { id, quorum } => {
            let problem = Problem::gateway_timeout("The outcome is unknown")
                .request_id(id.to_string())
                .hint(format!("GET /requests/{id} gives the outcome once a quorum answers again"));
            quorum.into_iter().fold(problem, Problem::quorum)
        }
        CallError::RepeatedWithoutDetails(_) => Problem::gateway_timeout("No learner available")
            .hint("retry with the same Idempotency-Key"),
        CallError::NeverSent(id) | CallError::NotRemembered(id) => {
            Problem::not_found(&format!("request {id}"))
        }
        CallError::NoLearners => Problem::unavailable("No learners available", RETRY).hint(
            "start a learner; writes go on without one only until the acceptors' journals fill",
        ),
        CallError::OtherCluster(_) => Problem::unavailable("No learners available", RETRY)
            .hint("correct the addresses of the learners in this node's configuration"),
        CallError::LookupFailed(_) | CallError::RangeAborted => {
            Problem::unavailable("No learner could answer", RETRY)
        }
        CallError::UnreadableAnswer => Problem::unavailable(error.to_string(), RETRY)
            .hint("run the same version of paxosd on all nodes"),
        CallError::CutOff(quorum) => {
            let problem =
                read_timeout_problem().hint("ask another node, or start the missing acceptors");
            quorum.into_iter().fold(problem, |problem, quorum| problem.member("quorum", quorum))
        }
        CallError::NotServing(_) => {
            Problem::unavailable("This learner does not serve", FAULT_RETRY)
                .hint("read from another learner")
        }
        CallError::NotCaughtUp => Problem::unavailable("This learner does not serve yet", RETRY)
            .hint("read from another learner, or wait until this one is healthy"),
        CallError::TooManyWatches => Problem::too_many_requests("Too many watches", RETRY)
            .hint("end some watches, or use another client node"),
        CallError::TooManyReads => Problem::too_many_requests("Too many reads wait", RETRY),
        CallError::ReadTimedOut(quorum) => read_timeout_problem()
            .quorum(quorum)
            .hint("?consistency=stale reads what this learner has, without a quorum"),
        CallError::NotDelivered { quorum, .. } => read_timeout_problem()
            .quorum(quorum)
            .hint("wait longer with timeout_ms, or leave out `after`"),
        CallError::Deleted { oldest, .. } => Problem::gone("Value deleted")
            .hint(format!("read from index {oldest} on"))
            .member("oldest_index", oldest.get()),
        CallError::LogUnreadable(_) => {
            Problem::unavailable("The log cannot be read back", FAULT_RETRY)
                .hint("try again: the learner repairs its files; `paxosd why` tells if it cannot")
        }
    }
}

fn problem_for_rejection(why: Rejection) -> Problem {
    match why {
        Rejection::Busy => Problem::too_many_requests(why.to_string(), RETRY),
        Rejection::OldPrograms => Problem::unavailable("Not all nodes know keys yet", RETRY)
            .hint("start and upgrade all nodes, and check cluster.format_max"),
        Rejection::NoPrefixes => Problem::unavailable("Not all nodes know prefixes yet", RETRY)
            .hint("start and upgrade all nodes, and check cluster.format_max"),
        Rejection::NoLargeTxns => {
            Problem::unavailable("Not all nodes know large transactions yet", RETRY)
                .hint("start and upgrade all nodes, and check cluster.format_max")
        }
        Rejection::NoExtras => {
            Problem::unavailable("Not all nodes know this transaction yet", RETRY)
                .member("needs_format", FormatVersion::TXN_EXTRAS.get())
                .hint("start and upgrade all nodes, and check cluster.format_max")
        }
        Rejection::JournalFull(_) => {
            Problem::unavailable("The acceptors' journals are full", RETRY)
                .hint("start these learners; the journals then shrink by themselves")
        }
        Rejection::NoSpace => Problem::new(
            StatusCode::INSUFFICIENT_STORAGE,
            "disks-full",
            "The disks are full",
            "The disks are full",
        )
        .hint("free space on the disks that `paxosd why` names; writes then continue"),
        Rejection::NoQuorum(quorum) => Problem::unavailable("No quorum of acceptors", RETRY)
            .quorum(quorum)
            .hint("start the missing acceptors; writes then continue by themselves"),
        Rejection::NoLeader(leader) => {
            Problem::unavailable("No leader", RETRY).leader(leader.map(|node| node.get().into()))
        }
        Rejection::TooLarge(bytes_max) => too_large("limits.frame_bytes_max", bytes_max, None)
            .hint("send less, or give all nodes the same limits.frame_bytes_max"),
        Rejection::EarlierLineFailed => earlier_line_failed(),
        Rejection::NoProposer => Problem::unavailable("No proposer available", RETRY)
            .leader(None)
            .hint("start a proposer, or check the network to it"),
    }
}

/// Returns the error for the lines of a stream that follow a failed line.
#[must_use]
pub fn earlier_line_failed() -> Problem {
    Problem::unavailable("An earlier line has failed", RETRY)
}

fn read_timeout_problem() -> Problem {
    Problem::unavailable("The read was not served in time", RETRY)
}

/// Returns the error for a request that the store refuses.
#[must_use]
pub fn refused(refusal: Refusal) -> Problem {
    match refusal {
        Refusal::Compacted => Problem::gone("Revision compacted")
            .detail(refusal.to_string())
            .hint("use a later revision; only an archive or a backup still has the older versions"),
        Refusal::NoSpace => Problem::new(
            StatusCode::INSUFFICIENT_STORAGE,
            "store-full",
            "The store is full",
            "The store is full",
        )
        .detail(refusal.to_string()),
        Refusal::LeaseExists
        | Refusal::LeaseNotFound
        | Refusal::KeyNotFound
        | Refusal::NoUserName
        | Refusal::UserExists
        | Refusal::UserNotFound
        | Refusal::NoRoleName
        | Refusal::RoleExists
        | Refusal::RoleNotFound
        | Refusal::RoleNotGranted
        | Refusal::PermissionNotGranted
        | Refusal::NoRootUser
        | Refusal::NoRootRole
        | Refusal::InvalidUsers
        | Refusal::WrongPassword
        | Refusal::UsersFull => Problem::conflict("Not possible").detail(refusal.to_string()),
        Refusal::NotAdmitted => not_applied(Problem::unavailable("Rights changed", RETRY))
            .detail(refusal.to_string())
            .hint("try again; if that fails, `paxosd why` names the nodes that lack the setting"),
        Refusal::SharedLease => Problem::forbidden("Not allowed")
            .detail(refusal.to_string())
            .hint("create a lease of your own with POST /leases"),
        Refusal::EmptyKey
        | Refusal::TooManyOperations
        | Refusal::DuplicateKey
        | Refusal::FutureRevision
        | Refusal::TtlTooLarge
        | Refusal::AnswerTooLarge
        | Refusal::Malformed => Problem::bad_request("Bad request").detail(refusal.to_string()),
    }
}

/// Returns the error for a call that arrives while the node is stopping.
#[must_use]
pub fn stopping() -> Problem {
    Problem::unavailable(CallError::Stopping.to_string(), RETRY)
}

/// Returns the error for a request of `size` bytes, when the setting named `limit` allows only
/// `bytes_max`.
#[must_use]
pub fn too_large(limit: &'static str, bytes_max: usize, size: Option<usize>) -> Problem {
    let to_u64 = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
    Problem::payload_too_large(limit, to_u64(bytes_max), size.map(to_u64))
}

/// Marks the error of a write that was certainly not applied.
#[must_use]
pub fn not_applied(problem: Problem) -> Problem {
    problem.outcome(Outcome::NotApplied)
}

//! Turns errors into those that etcd would give.

use hyper::header::{AUTHORIZATION, HeaderMap};
use hyper::{Response, StatusCode};

use super::format::Format;
use crate::api::revocation::REVOKED;
use crate::api::users::UsersError;
use crate::etcd::{Code, Error};
use crate::http::access::Denial;
use crate::http::{Body, Problem};
use crate::kv::Refusal;
use crate::node::access::Busy;
use crate::node::client::{CallError, Rejection};

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Denied { denial, has_token } => denied(&denial, has_token),
            CallError::Refused(refusal) => refusal.into(),
            CallError::NotApplied { why: Rejection::NoSpace, .. } => Refusal::NoSpace.into(),
            CallError::TooLarge { .. }
            | CallError::NotApplied { why: Rejection::TooLarge(_), .. } => Self::too_large(),
            CallError::TooManyInFlight(_)
            | CallError::TooManyReads
            | CallError::NotApplied { why: Rejection::Busy, .. } => too_many_requests(),
            CallError::TooManyWatches | CallError::RangeAborted => {
                Self::unavailable(error.to_string())
            }
            CallError::Unknown { .. } | CallError::RepeatedWithoutDetails(_) => Self::timed_out(),
            CallError::Stopping
            | CallError::NotApplied { .. }
            | CallError::NoLearners
            | CallError::OtherCluster(_)
            | CallError::LookupFailed(_)
            | CallError::UnreadableAnswer
            | CallError::CutOff(_)
            | CallError::NotServing(_)
            | CallError::NotCaughtUp
            | CallError::ReadTimedOut(_)
            | CallError::NotDelivered { .. }
            | CallError::LogUnreadable(_) => {
                // Older versions begin the text with this number too.
                Self::unavailable(format!("503 {error}"))
            }
            // Only the list has these.
            CallError::KeyReused(_)
            | CallError::NeverSent(_)
            | CallError::NotRemembered(_)
            | CallError::Deleted { .. } => Self::invalid(error.to_string()),
        }
    }
}

impl From<UsersError> for Error {
    fn from(error: UsersError) -> Self {
        match error {
            UsersError::Call(error) => error.into(),
            // Older versions answer with this code.
            UsersError::Off => Self::new(Code::Unimplemented, error.to_string()),
            UsersError::OldFormat | UsersError::Ignored(_) | UsersError::Silent(_) => {
                Self::new(Code::FailedPrecondition, error.to_string())
            }
        }
    }
}

impl From<Busy> for Error {
    fn from(Busy: Busy) -> Self {
        too_many_requests()
    }
}

pub(super) fn too_many_requests() -> Error {
    Error::new(Code::ResourceExhausted, "etcdserver: too many requests")
}

/// The form of `error` after which etcd's Go client repeats a call that does no harm twice. It
/// retries only `Unavailable`.
pub(super) fn repeatable(error: Error) -> Error {
    if error == too_many_requests() {
        Error::unavailable("too many requests; try again")
    } else {
        error
    }
}

/// The same for a login. That client logs in for each new stream, and then drops the code of any
/// error with one of etcd's own texts. So it would close its watches for good.
pub(super) fn repeatable_login(error: Error) -> Error {
    match error.text.strip_prefix("etcdserver: ") {
        Some(why) if matches!(error.code, Code::Unavailable | Code::ResourceExhausted) => {
            Error::unavailable(format!("cannot log in now: {why}"))
        }
        Some(_) | None => error,
    }
}

/// The answer to a call that was refused before anybody looked at its message.
pub(in crate::api) fn refused(headers: &HeaderMap, denial: &Denial) -> Response<Body> {
    Format::of(headers).refuse(&denied(denial, headers.contains_key(AUTHORIZATION)))
}

fn denied(denial: &Denial, has_token: bool) -> Error {
    match denial {
        // As in etcd, for a common name that is no user.
        Denial::UnknownCertificate(_) => Error::permission_denied(),
        // No token would help, so etcd's text would mislead.
        Denial::NoTls => Error::new(
            Code::PermissionDenied,
            "TLS required: this node takes encrypted calls only; give your client the certificate \
             of the CA",
        ),
        Denial::Other(problem) => match error_of(problem) {
            // Clients log in then.
            Error { code: Code::Unauthenticated, .. } if !has_token => {
                Error::invalid("etcdserver: user name is empty")
            }
            error => error,
        },
    }
}

/// The answer to a call that was given up because its caller has lost the right to make it.
pub(in crate::api) fn revoked(format: Format) -> Response<Body> {
    format.refuse(&Error::unavailable(REVOKED))
}

/// The error for a request that HTTP itself refuses: for its token, or for its body.
pub(super) fn error_of(problem: &Problem) -> Error {
    let text = || problem.to_string();
    match problem.status() {
        StatusCode::UNAUTHORIZED => {
            Error::new(Code::Unauthenticated, "etcdserver: invalid auth token")
        }
        StatusCode::FORBIDDEN => Error::permission_denied(),
        StatusCode::PAYLOAD_TOO_LARGE => Error::too_large(),
        StatusCode::TOO_MANY_REQUESTS => too_many_requests(),
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Error::timed_out(),
        status if status.is_server_error() => Error::unavailable(text()),
        _ => Error::invalid(text()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_passing_failure_of_a_login_is_retried() {
        for passing in [Busy.into(), Error::timed_out(), CallError::Stopping.into()] {
            let Error { code, text } = repeatable_login(passing);
            assert!(code == Code::Unavailable && !text.starts_with("etcdserver"), "{text}");
        }
        assert_eq!(repeatable_login(Refusal::WrongPassword.into()), Refusal::WrongPassword.into());
        assert_eq!(repeatable(CallError::TooManyReads.into()).code, Code::Unavailable);
    }
}

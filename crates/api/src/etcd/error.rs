//! Builds the errors of etcd's API that concern users, logins and retries.

use hyper::Response;
use hyper::header::{AUTHORIZATION, HeaderMap};
use paxosd_etcd::{Code, Error};
use paxosd_http::Body;
use paxosd_http::access::Denial;
use paxosd_node::client::etcd_error::{denied, too_many_requests};

use super::format::Format;
use crate::revocation::REVOKED_ERROR_TEXT;
use crate::users::UsersError;

impl From<UsersError> for Error {
    fn from(error: UsersError) -> Self {
        match error {
            UsersError::Call(error) => error.into(),
            // Older versions of paxosd, which have no users, respond with this code too.
            UsersError::Off => Self::new(Code::Unimplemented, error.to_string()),
            UsersError::OldFormat | UsersError::Unsupported(_) | UsersError::Unreachable(_) => {
                Self::new(Code::FailedPrecondition, error.to_string())
            }
        }
    }
}

/// Converts an overload error into `Unavailable`, the only code that etcd's Go client retries. Use
/// this only for calls that are safe to repeat.
pub(super) fn retryable_error(error: Error) -> Error {
    if error == too_many_requests() {
        Error::unavailable("too many requests; try again")
    } else {
        error
    }
}

/// Makes a temporary login error retryable, by removing the prefix `etcdserver: ` from its text.
///
/// etcd's Go client logs in before each new stream. If that login fails with one of etcd's own
/// error texts, the client discards the gRPC status code, and closes its watches permanently.
pub(super) fn retryable_login_error(error: Error) -> Error {
    match error.text.strip_prefix("etcdserver: ") {
        Some(why) if matches!(error.code, Code::Unavailable | Code::ResourceExhausted) => {
            Error::unavailable(format!("cannot log in now: {why}"))
        }
        Some(_) | None => error,
    }
}

/// Returns the response to a call that failed the access check, before its message was read.
pub(crate) fn denied_call_response(headers: &HeaderMap, denial: &Denial) -> Response<Body> {
    Format::of(headers).error_response(&denied(denial, headers.contains_key(AUTHORIZATION)))
}

/// Returns the response to a call that was aborted because its caller lost the permission for it.
pub(crate) fn revoked_caller_response(format: Format) -> Response<Body> {
    format.error_response(&Error::unavailable(REVOKED_ERROR_TEXT))
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Refusal;
    use paxosd_node::access::Busy;
    use paxosd_node::client::CallError;

    use super::*;

    #[test]
    fn only_a_transient_login_failure_is_retried() {
        for transient in [Busy.into(), Error::timed_out(), CallError::Stopping.into()] {
            let Error { code, text } = retryable_login_error(transient);
            assert!(code == Code::Unavailable && !text.starts_with("etcdserver"), "{text}");
        }
        assert_eq!(
            retryable_login_error(Refusal::WrongPassword.into()),
            Refusal::WrongPassword.into()
        );
        assert_eq!(retryable_error(CallError::TooManyReads.into()).code, Code::Unavailable);
    }
}

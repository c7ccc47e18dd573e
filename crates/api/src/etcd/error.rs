//! The errors of etcd's API that concern users, logins and retries.

use hyper::Response;
use hyper::header::{AUTHORIZATION, HeaderMap};
use paxosd_etcd::{Code, Error};
use paxosd_http::Body;
use paxosd_http::access::Denial;
use paxosd_node::client::etcd_error::{denied, too_many_requests};

use super::format::Format;
use crate::revocation::REVOKED;
use crate::users::UsersError;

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
pub(crate) fn refused(headers: &HeaderMap, denial: &Denial) -> Response<Body> {
    Format::of(headers).refuse(&denied(denial, headers.contains_key(AUTHORIZATION)))
}

/// The answer to a call that was given up because its caller has lost the right to make it.
pub(crate) fn revoked(format: Format) -> Response<Body> {
    format.refuse(&Error::unavailable(REVOKED))
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Refusal;
    use paxosd_node::access::Busy;
    use paxosd_node::client::CallError;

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

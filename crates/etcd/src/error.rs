//! Errors as etcd gives them. Its clients compare the texts, so they are the same to the letter.

use std::borrow::Cow;

use paxosd_core::kv::{OutOfScope, Refusal};
use serde::Serialize;

/// The kind of an error: a status code of gRPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// Something that fits nowhere else.
    Unknown,
    /// The request can never succeed.
    InvalidArgument,
    /// The caller's own timeout has passed.
    DeadlineExceeded,
    /// There is no such thing.
    NotFound,
    /// The caller may not do this.
    PermissionDenied,
    /// There is no room for it now.
    ResourceExhausted,
    /// The state does not allow it now.
    FailedPrecondition,
    /// A revision or a time is out of its range.
    OutOfRange,
    /// This server does not have the call.
    Unimplemented,
    /// The call breaks the rules of gRPC.
    Internal,
    /// The server cannot answer now. Clients try another one.
    Unavailable,
    /// The caller must say who it is.
    Unauthenticated,
}

impl Code {
    /// Its number.
    #[must_use]
    pub const fn number(self) -> u16 {
        match self {
            Self::Unknown => 2,
            Self::InvalidArgument => 3,
            Self::DeadlineExceeded => 4,
            Self::NotFound => 5,
            Self::PermissionDenied => 7,
            Self::ResourceExhausted => 8,
            Self::FailedPrecondition => 9,
            Self::OutOfRange => 11,
            Self::Unimplemented => 12,
            Self::Internal => 13,
            Self::Unavailable => 14,
            Self::Unauthenticated => 16,
        }
    }

    /// The status of an answer over HTTP.
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::Unknown | Self::Internal => 500,
            Self::DeadlineExceeded => 504,
            Self::InvalidArgument | Self::OutOfRange => 400,
            Self::NotFound => 404,
            Self::PermissionDenied => 403,
            Self::ResourceExhausted => 429,
            Self::FailedPrecondition => 412,
            Self::Unimplemented => 501,
            Self::Unavailable => 503,
            Self::Unauthenticated => 401,
        }
    }
}

/// An error with the text that clients read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// Its kind.
    pub code: Code,
    /// What is wrong.
    pub text: Cow<'static, str>,
}

/// An error as JSON. Older clients read `error`, and newer ones `message`.
#[derive(Serialize)]
struct Body<'a> {
    error: &'a str,
    message: &'a str,
    code: u16,
}

impl Error {
    /// An error with this text.
    #[must_use]
    pub fn new(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self { code, text: text.into() }
    }

    /// The request can never succeed.
    #[must_use]
    pub fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidArgument, text)
    }

    /// The server cannot answer now.
    #[must_use]
    pub fn unavailable(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unavailable, text)
    }

    /// There was no answer in time, so the request may have been applied or not.
    #[must_use]
    pub fn timed_out() -> Self {
        Self::unavailable("etcdserver: request timed out")
    }

    /// The caller may not do this.
    #[must_use]
    pub fn permission_denied() -> Self {
        Self::new(Code::PermissionDenied, "etcdserver: permission denied")
    }

    /// The request is longer than allowed.
    #[must_use]
    pub fn too_large() -> Self {
        Self::invalid("etcdserver: request is too large")
    }

    /// Paxosd does not offer this.
    #[must_use]
    pub fn unimplemented(what: &str) -> Self {
        Self::new(Code::Unimplemented, format!("paxosd does not offer {what}"))
    }

    /// The error as JSON.
    #[must_use]
    pub fn to_json(&self) -> impl Serialize {
        Body { error: &self.text, message: &self.text, code: self.code.number() }
    }
}

impl From<OutOfScope> for Error {
    fn from(_: OutOfScope) -> Self {
        Self::permission_denied()
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let in_own_words = |code| Self::new(code, format!("etcdserver: {refusal}"));
        let (code, text) = match refusal {
            Refusal::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
            Refusal::TooManyOperations => {
                (Code::InvalidArgument, "etcdserver: too many operations in txn request")
            }
            Refusal::DuplicateKey => {
                (Code::InvalidArgument, "etcdserver: duplicate key given in txn request")
            }
            Refusal::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
            Refusal::Compacted => {
                (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
            }
            Refusal::FutureRevision => {
                (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
            }
            Refusal::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
            Refusal::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
            Refusal::TtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
            Refusal::NoSpace => {
                (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
            }
            Refusal::AnswerTooLarge => {
                return Self::new(Code::ResourceExhausted, refusal.to_string());
            }
            Refusal::SharedLease => return Self::permission_denied(),
            Refusal::NotAdmitted => return Self::unavailable(refusal.to_string()),
            Refusal::UsersFull => return in_own_words(Code::ResourceExhausted),
            Refusal::NoUserName
            | Refusal::NoRoleName
            | Refusal::InvalidUsers
            | Refusal::WrongPassword => return in_own_words(Code::InvalidArgument),
            Refusal::UserExists
            | Refusal::UserNotFound
            | Refusal::RoleExists
            | Refusal::RoleNotFound
            | Refusal::RoleNotGranted
            | Refusal::PermissionNotGranted
            | Refusal::NoRootUser
            | Refusal::NoRootRole => return in_own_words(Code::FailedPrecondition),
            Refusal::Malformed => return Self::invalid(refusal.to_string()),
        };
        Self::new(code, text)
    }
}

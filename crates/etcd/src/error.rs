//! The errors of etcd's API. etcd's clients compare the error texts, so these must match etcd's
//! exactly.

use std::borrow::Cow;

use paxosd_core::kv::{OutOfScope, Refusal};
use serde::Serialize;

/// The kind of an error: a status code of gRPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// An error that fits no other code.
    Unknown,
    /// The request can never succeed.
    InvalidArgument,
    /// The caller's own timeout has passed.
    DeadlineExceeded,
    /// The requested item does not exist.
    NotFound,
    /// The caller does not have the required permission.
    PermissionDenied,
    /// A quota or a size limit is exceeded.
    ResourceExhausted,
    /// The current state does not allow the request.
    FailedPrecondition,
    /// A revision or a time is out of its range.
    OutOfRange,
    /// This server does not implement the call.
    Unimplemented,
    /// The call breaks the rules of gRPC.
    Internal,
    /// The server cannot serve the call now. Clients try another server.
    Unavailable,
    /// The caller must authenticate.
    Unauthenticated,
}

impl Code {
    /// Returns the numeric gRPC status code.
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

    /// Returns the corresponding HTTP status, for the JSON API.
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

/// An error of etcd's API: a gRPC status code and a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// The gRPC status code.
    pub code: Code,
    /// The message, which clients may compare with etcd's texts.
    pub text: Cow<'static, str>,
}

/// An error as JSON. Older clients read `error`, and newer ones `message`.
#[derive(Serialize)]
struct JsonErrorBody<'a> {
    error: &'a str,
    message: &'a str,
    code: u16,
}

impl Error {
    /// Creates an error with this code and text.
    #[must_use]
    pub fn new(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self { code, text: text.into() }
    }

    /// Creates an `InvalidArgument` error, for a request that can never succeed.
    #[must_use]
    pub fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidArgument, text)
    }

    /// Creates an `Unavailable` error, after which clients try another server.
    #[must_use]
    pub fn unavailable(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unavailable, text)
    }

    /// Creates etcd's error for a timeout. The request may or may not have been applied.
    #[must_use]
    pub fn timed_out() -> Self {
        Self::unavailable("etcdserver: request timed out")
    }

    /// Creates etcd's error for a missing permission.
    #[must_use]
    pub fn permission_denied() -> Self {
        Self::new(Code::PermissionDenied, "etcdserver: permission denied")
    }

    /// Creates etcd's error for a request that exceeds the size limit.
    #[must_use]
    pub fn too_large() -> Self {
        Self::invalid("etcdserver: request is too large")
    }

    /// Creates the error for a feature, named by `what`, that paxosd does not implement.
    #[must_use]
    pub fn unimplemented(what: &str) -> Self {
        Self::new(Code::Unimplemented, format!("paxosd does not offer {what}"))
    }

    /// Returns the body of the error for the JSON API.
    #[must_use]
    pub fn to_json(&self) -> impl Serialize {
        JsonErrorBody { error: &self.text, message: &self.text, code: self.code.number() }
    }
}

impl From<OutOfScope> for Error {
    fn from(_: OutOfScope) -> Self {
        Self::permission_denied()
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let with_refusal_text = |code| Self::new(code, format!("etcdserver: {refusal}"));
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
            Refusal::UsersFull => return with_refusal_text(Code::ResourceExhausted),
            Refusal::NoUserName
            | Refusal::NoRoleName
            | Refusal::InvalidUsers
            | Refusal::WrongPassword => return with_refusal_text(Code::InvalidArgument),
            Refusal::UserExists
            | Refusal::UserNotFound
            | Refusal::RoleExists
            | Refusal::RoleNotFound
            | Refusal::RoleNotGranted
            | Refusal::PermissionNotGranted
            | Refusal::NoRootUser
            | Refusal::NoRootRole => return with_refusal_text(Code::FailedPrecondition),
            Refusal::Malformed => return Self::invalid(refusal.to_string()),
        };
        Self::new(code, text)
    }
}

//! The errors of the client. Each error tells whether the request may have reached the node.

use std::io::{self, ErrorKind::UnexpectedEof};
use std::time::Duration;

use crate::address::Address;
use crate::identity::OtherCluster;

/// Why a call got no response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection could be opened: the request was certainly not sent.
    #[error("cannot reach {to}: {cause}")]
    NotSent {
        /// The called node.
        to: Address,
        /// The underlying error, with all its causes.
        cause: String,
    },
    /// The connection broke: the request may have been acted upon.
    #[error("{to} did not answer: {cause}")]
    Broken {
        /// The called node.
        to: Address,
        /// The underlying error, with all its causes.
        cause: String,
    },
    /// The deadline passed: the request may have been acted upon, or may yet be.
    #[error("{to} did not answer within {} ms", after.as_millis())]
    Timeout {
        /// The called node.
        to: Address,
        /// How long we waited.
        after: Duration,
    },
    /// The response is longer than the client reads into memory.
    #[error("{to} answered more than {bytes_max} bytes")]
    TooLarge {
        /// The called node.
        to: Address,
        /// The maximum length of a response, in bytes.
        bytes_max: usize,
    },
    /// The host and the path do not form a URI. The request was not sent.
    #[error("cannot ask {to} for {path}: not a URI")]
    NoUri {
        /// The called node.
        to: Address,
        /// The requested path.
        path: String,
    },
    /// The node at this address belongs to another cluster. Its response was not read.
    #[error("{to} {other}")]
    OtherCluster {
        /// The called node.
        to: Address,
        /// How the node's cluster differs from the caller's.
        other: OtherCluster,
        /// Whether the node refused the request because it came from another cluster. If `false`,
        /// the node may have executed the request.
        is_refused: bool,
    },
}

impl ClientError {
    /// Returns whether the request certainly had no effect on the called node.
    #[must_use]
    pub const fn is_certainly_not_sent(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::NoUri { .. } => true,
            Self::OtherCluster { is_refused, .. } => *is_refused,
            Self::Broken { .. } | Self::Timeout { .. } | Self::TooLarge { .. } => false,
        }
    }
}

/// A [`ClientError`], together with whether a refused certificate caused it. The error itself has
/// that detail only in its message.
#[derive(Debug)]
pub struct Fault {
    /// What went wrong.
    pub error: ClientError,
    /// Whether one side has refused the certificate of the other.
    pub is_certificate: bool,
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        Self { error, is_certificate: false }
    }
}

/// Formats `error` followed by its chain of causes. The errors of hyper say little without them.
pub fn with_causes(error: &impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // rustls describes a closed connection with the address of its manual.
        let is_closed =
            error.downcast_ref().is_some_and(|error: &io::Error| error.kind() == UnexpectedEof);
        let next =
            if is_closed { "the connection was closed".to_owned() } else { error.to_string() };
        if !text.ends_with(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("connection error")]
    struct ConnectionError(#[source] io::Error);

    #[test]
    fn a_closed_tls_connection_is_described_in_words() {
        let cause = io::Error::new(UnexpectedEof, "no close_notify: https://docs.rs/rustls");
        let text = with_causes(&ConnectionError(cause));
        assert_eq!(text, "connection error: the connection was closed");
    }
}

//! Why the guard refuses a call.

use std::sync::Arc;

use crate::http::problem::Problem;

/// Why a call is refused. etcd's API has errors of its own for the first two cases.
#[derive(Debug, Clone)]
pub enum Denial {
    /// The call is not encrypted, and the node requires TLS.
    NoTls,
    /// The file of tokens has no entry with this common name.
    UnknownCertificate(Arc<str>),
    /// Any other reason.
    Other(Problem),
}

impl From<Problem> for Denial {
    fn from(problem: Problem) -> Self {
        Self::Other(problem)
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        problem_of(denial)
    }
}

fn problem_of(denial: Denial) -> Problem {
    match denial {
        Denial::NoTls => Problem::forbidden("TLS required")
            .detail("this node takes encrypted calls only")
            .hint("write https:// in front of its address"),
        Denial::UnknownCertificate(name) => Problem::unauthorized("Unknown certificate")
            .detail(format!("the file of tokens has no entry with the common name `{name}`"))
            .hint("send a token, or add an entry with the option --common-name of `paxosd token`"),
        Denial::Other(problem) => problem,
    }
}

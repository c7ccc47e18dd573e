//! The reasons why the access check refuses a request.

use std::sync::Arc;

use crate::problem::Problem;

/// Why a call is refused. etcd's API has errors of its own for the first two cases.
#[derive(Debug, Clone)]
pub enum Denial {
    /// The call is not encrypted, and the node requires TLS.
    NoTls,
    /// The client certificate has this common name, which belongs to no known caller.
    UnknownCertificate(Arc<str>),
    /// The call is refused for any other reason, which the problem describes.
    Other(Problem),
}

impl From<Problem> for Denial {
    fn from(problem: Problem) -> Self {
        Self::Other(problem)
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        to_problem(denial)
    }
}

fn to_problem(denial: Denial) -> Problem {
    match denial {
        Denial::NoTls => Problem::forbidden("TLS required")
            .detail("this node takes encrypted calls only")
            .hint("write https:// in front of its address"),
        Denial::UnknownCertificate(name) if name.is_empty() => {
            Problem::unauthorized("Unknown certificate")
                .detail("the subject of the certificate has no common name in ASCII or UTF-8")
                .hint("send a token, or use a certificate with the user's name as its CN")
        }
        Denial::UnknownCertificate(name) => Problem::unauthorized("Unknown certificate")
            .detail(format!("no user and no entry of the file has the common name `{name}`"))
            .hint("send a token, or add an entry with the option --common-name of `paxosd token`"),
        Denial::Other(problem) => problem,
    }
}

/// Returns the 403 error for a backup request whose caller has only the read permission. Such a
/// caller may not see the hashes of the users' secrets, which the backup would contain.
#[must_use]
pub fn user_hashes_forbidden_error() -> Problem {
    Problem::forbidden("Not allowed")
        .detail("backups of a cluster with users need the right `backup` or `administer`")
        .hint("`paxosd users add NAME --may backup` makes such a token")
}

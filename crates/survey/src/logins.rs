//! What a node reports about failed logins, and about gaps in its authentication.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A series of failed logins of one user.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailingLogins {
    /// The user's name, or `None` if no such user exists. An unknown name is not recorded, because
    /// people sometimes type their password as the name.
    pub user: Option<String>,
    /// How many logins have failed.
    pub count: u64,
    /// The source address of the last failed login.
    pub address: Option<IpAddr>,
}

/// A gap in authentication that would let a caller impersonate a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// A description of the gap in authentication.
    pub text: String,
    /// How to close the gap.
    pub advice: String,
}

/// The credentials that a removed host may still have, and that the nodes still accept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedCredentials {
    /// The host of the removed nodes.
    pub host: String,
    /// Whether the node key is among them.
    pub has_node_key: bool,
    /// Whether a node's certificate is among them.
    pub has_certificate: bool,
}

//! What a node reports about logins, and about ways around them.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A series of wrong passwords.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FailingLogins {
    /// `None` for names that no user has. People type their password there by mistake.
    pub(crate) user: Option<String>,
    pub(crate) count: u64,
    /// Where the last one came from.
    pub(crate) address: Option<IpAddr>,
}

/// A way in which a caller could pass for a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opening {
    pub(crate) text: String,
    pub(crate) advice: String,
}

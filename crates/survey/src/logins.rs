//! What a node reports about logins, and about ways around them.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A series of wrong passwords.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailingLogins {
    /// `None` for names that no user has. People type their password there by mistake.
    pub user: Option<String>,
    /// How many logins have failed.
    pub count: u64,
    /// Where the last one came from.
    pub address: Option<IpAddr>,
}

/// A way in which a caller could pass for a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// What is open.
    pub text: String,
    /// How to close it.
    pub advice: String,
}

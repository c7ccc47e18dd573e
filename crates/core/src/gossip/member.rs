//! The id, role and address of a node, with checks.

use std::fmt;
use std::net::Ipv6Addr;
use std::num::NonZeroU16;
use std::str::FromStr;

use crate::types::{NodeId, Role};

/// A DNS name or IP address in lower case. A DNS name has letters, digits, dots and dashes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(String);

/// The text is not a host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is neither a DNS name nor an IP address")]
pub struct HostError(pub String);

impl Host {
    /// Maximum length of a host, in bytes, as in DNS.
    pub const BYTES_MAX: usize = 253;

    /// The host as text. An IPv6 address has no brackets.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Host {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        // Keep only the beginning of the text, so that responses and logs stay short.
        let refuse = || HostError(text.chars().take(64).collect());
        let bare = match text.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').ok_or_else(refuse)?,
            None => text,
        };
        if bare.contains(':') {
            return bare.parse::<Ipv6Addr>().map(|ip| Self(ip.to_string())).map_err(|_| refuse());
        }
        let is_label = |label: &str| {
            !label.is_empty()
                && label.len() <= 63
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if text.len() <= Self::BYTES_MAX && text.split('.').all(is_label) {
            Ok(Self(text.to_ascii_lowercase()))
        } else {
            Err(refuse())
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The address at which a node accepts HTTP.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The DNS name or IP address.
    pub host: Host,
    /// The TCP port.
    pub port: NonZeroU16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.0.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The id, role and address of a node, as it announces them by gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's id.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
    /// The address for other nodes and callers. They must be able to resolve it, so it must not be
    /// the name of a pod.
    pub address: Address,
    /// The port on which the node serves monitoring requests, if known.
    pub monitor_port: Option<NonZeroU16>,
}

/// A configured address for the first gossip messages.
///
/// If it has an id and a role, it is a *configured member*. Gossip cannot change its role or
/// address, and never forgets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seed {
    /// The node's id, if known.
    pub id: Option<NodeId>,
    /// The node's role, if known.
    pub role: Option<Role>,
    /// The node's address.
    pub address: Address,
}

impl Seed {
    /// Returns the seed as a `Member`, or `None` if its id or its role is unknown.
    #[must_use]
    pub fn member(&self) -> Option<Member> {
        let id = self.id?;
        let role = self.role?;
        Some(Member { id, role, address: self.address.clone(), monitor_port: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_hosts() {
        for (text, host) in [
            ("proposer1", "proposer1"),
            ("Proposer1.paxos.svc.cluster.local", "proposer1.paxos.svc.cluster.local"),
            ("10.0.0.7", "10.0.0.7"),
            ("::1", "::1"),
            ("[fe80::1]", "fe80::1"),
        ] {
            assert_eq!(text.parse::<Host>().unwrap().as_str(), host);
        }
    }

    #[test]
    fn other_texts_are_not_hosts() {
        let long = "a.".repeat(130);
        for text in ["", "a b", "a/b", "-a", "a..b", "a_b", "[::1", "1:2", "a\n", "é", &long] {
            assert!(text.parse::<Host>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn an_ipv6_address_is_shown_in_brackets() {
        let address = Address { host: "::1".parse().unwrap(), port: NonZeroU16::new(80).unwrap() };
        assert_eq!(address.to_string(), "[::1]:80");
    }
}

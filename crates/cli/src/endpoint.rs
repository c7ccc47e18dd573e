//! The URL of a node, as `--url` and `PAXOSD_ENDPOINTS` give it.

use std::fmt;
use std::str::FromStr;

use paxosd_http::{Address, ClusterId};

/// The address of a node, and the path prefix that a proxy in front of it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Where to connect.
    pub address: Address,
    /// The path prefix. It is either empty, or begins with a slash and has no trailing slash.
    pub prefix: String,
    /// The name of the node, if it comes from a configuration.
    pub name: Option<String>,
    /// The cluster that the node must belong to, if it is known.
    pub cluster: Option<ClusterId>,
    /// Whether the URL begins with `https`.
    pub is_https: bool,
}

/// Why a text is not the URL of a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The URL has a query or a fragment, which begins with this character. A request path could
    /// not be appended to such a URL.
    #[error("leave out the part of the URL from `{0}` on")]
    BeyondPath(char),
    /// The text has no valid host and port, or a scheme other than `http` and `https`.
    #[error("no host in the URL, or an unknown scheme; write http://host:port")]
    NoHost,
}

impl Endpoint {
    /// Returns `path` with this endpoint's prefix in front.
    pub(crate) fn prefixed_path(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    /// Returns this endpoint, restricted to nodes of `cluster`. `None` accepts a node of any
    /// cluster.
    pub(crate) fn restricted_to_cluster(self, cluster: Option<ClusterId>) -> Self {
        Self { cluster, ..self }
    }
}

impl From<Address> for Endpoint {
    fn from(address: Address) -> Self {
        Self { address, prefix: String::new(), name: None, cluster: None, is_https: false }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.address, self.prefix)
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let (is_https, rest) = match text.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some(_) => return Err(EndpointError::NoHost),
            None => (false, text),
        };
        if let Some(mark) = rest.chars().find(|letter| matches!(letter, '?' | '#')) {
            return Err(EndpointError::BeyondPath(mark));
        }
        let (authority, prefix) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        // A URL without a port uses the default port of its scheme.
        let port = if is_https { 443 } else { 80 };
        let address = authority
            .parse()
            .or_else(|_| format!("{authority}:{port}").parse())
            .map_err(|_| EndpointError::NoHost)?;
        let prefix = prefix.trim_end_matches('/').to_owned();
        Ok(Self { address, prefix, name: None, cluster: None, is_https })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_url_or_an_address() {
        for (text, shown) in [
            ("http://127.0.0.1:6001", "http://127.0.0.1:6001"),
            ("http://127.0.0.1:6001/", "http://127.0.0.1:6001"),
            ("client1:6001", "http://client1:6001"),
            ("http://[::1]:6001", "http://[::1]:6001"),
            ("http://paxos.local/client1/", "http://paxos.local:80/client1"),
            ("https://paxos.local/", "https://paxos.local:443"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), shown);
        }
        let behind: Endpoint = "http://paxos.local/client1".parse().unwrap();
        assert_eq!(behind.prefixed_path("/send"), "/client1/send");
    }

    #[test]
    fn a_text_that_is_no_url_says_what_to_write() {
        for (text, error) in [
            ("http://a:1/x?y", EndpointError::BeyondPath('?')),
            ("ftp://a:1", EndpointError::NoHost),
            ("http://:1", EndpointError::NoHost),
            ("", EndpointError::NoHost),
        ] {
            assert_eq!(text.parse::<Endpoint>(), Err(error), "{text}");
        }
    }
}

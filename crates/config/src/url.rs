//! A URL that consists of only a scheme, a host and a port.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::rules::{host_and_port, host_error};

/// A URL at which a machine listens or is reached, such as `https://10.0.0.1:2379`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub is_https: bool,
    /// The DNS name or IP address. An IPv6 address is stored without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Url {
    /// `http` or `https`.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// Whether the host is a wildcard address (`0.0.0.0` or `::`), meaning all local addresses.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    }

    /// Whether the host is `localhost` or a loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
    }

    /// Parses `texts`, skipping invalid URLs. A validated configuration has no invalid URLs.
    pub fn all_in(texts: &[String]) -> impl Iterator<Item = Self> {
        texts.iter().filter_map(|text| text.parse().ok())
    }
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (scheme, rest) = text.trim().split_once("://")?;
            let (host, port) = rest.rsplit_once(':')?;
            let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
            let host = in_brackets.or((!host.contains(':')).then_some(host))?;
            let port = port.parse().ok().filter(|port| *port > 0)?;
            let url = Self { is_https: scheme == "https", host: host.to_owned(), port };
            (scheme == url.scheme() && host_error(host).is_none()).then_some(url)
        };
        read().ok_or_else(|| {
            format!("`{text}` is not valid; write http://HOST:PORT or https://HOST:PORT")
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), host_and_port(&self.host, self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_scheme_a_host_and_a_port_and_nothing_else() {
        for text in ["http://a.example:1", "https://[::1]:2379"] {
            assert_eq!(text.parse::<Url>().unwrap().to_string(), text);
        }
        for text in ["a:1", "unix://a:1", "http://a", "http://a:0", "http://a:1/b", "http://::1:2"]
        {
            assert!(text.parse::<Url>().is_err(), "{text}");
        }
    }
}

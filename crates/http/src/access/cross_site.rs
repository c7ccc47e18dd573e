//! Detects cross-site requests: those that a page of another website makes its visitor's browser
//! send.
//!
//! There are two kinds. In the first, the page calls the node at the node's own address, and
//! `Origin` names the page. In the second, called DNS rebinding, the website makes its own name
//! resolve to the node's address. The browser then takes the node for a part of that website, and
//! lets the page read and write freely. Only `Host` reveals this.

use hyper::header::{ACCEPT_ENCODING, ACCEPT_LANGUAGE, CONTENT_TYPE, HOST, ORIGIN, USER_AGENT};
use hyper::{Method, Request};

use crate::tls::Secured;

/// The endings of names that the public DNS does not have, so that no website can own them: the
/// loopback, the Services of Kubernetes, and the namespace of the shipped manifests.
const PRIVATE_NAME_ENDINGS: [&str; 4] = [".localhost", ".svc", ".cluster.local", ".paxos"];

/// Headers that browsers send by themselves, and other programs rarely.
const BROWSER_HEADERS: [&str; 4] = ["origin", "referer", "sec-fetch-site", "priority"];

/// The content types that a browser posts to another origin without a CORS preflight request. A
/// body without a type needs no preflight either.
const CONTENT_TYPES_WITHOUT_PREFLIGHT: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];

/// A request extension that marks a request whose origin is listed in `api.cors_origins`.
#[derive(Debug, Clone, Copy)]
pub struct ListedWebsite;

/// Returns the host name in `request` if a browser may have sent the request for a website with
/// that name. The caller must then check that the name belongs to the cluster.
///
/// Returns `None` for an encrypted request, because the browser has compared the name with the
/// node's certificate.
#[must_use]
pub fn website_name<B>(request: &Request<B>) -> Option<&str> {
    let authority = match request.headers().get(HOST) {
        Some(host) => str::from_utf8(host.as_bytes()).ok()?,
        None => request.uri().host()?,
    };
    let name = authority.split_once(':').map_or(authority, |(name, _)| name);
    let is_suspect = is_public_name(name)
        && may_be_from_browser(request)
        && request.extensions().get::<Secured>().is_none();
    is_suspect.then(|| name.trim_end_matches('.'))
}

/// Returns whether a website could have `name`. That rules out IP addresses, and names without a
/// dot, such as `localhost` and the names of containers.
fn is_public_name(name: &str) -> bool {
    let is_address =
        name.starts_with('[') || name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let has_ending = |ending: &&str| {
        let name = name.trim_end_matches('.').as_bytes();
        let start = name.len().saturating_sub(ending.len());
        name.get(start..).is_some_and(|end| end.eq_ignore_ascii_case(ending.as_bytes()))
    };
    !is_address && name.contains('.') && !PRIVATE_NAME_ENDINGS.iter().any(has_ending)
}

/// Returns whether `request` has any sign of a browser.
///
/// A page can avoid most signs. Its GET has no `Origin`, it can turn `Referer` off, browsers send
/// no `Sec-Fetch` headers over plain HTTP, and Firefox lets it set `User-Agent`. But a page cannot
/// remove `Accept-Language`; it can only change the value.
fn may_be_from_browser<B>(request: &Request<B>) -> bool {
    // PowerShell names Mozilla too.
    let is_browser_agent =
        |agent: &str| agent.starts_with("Mozilla/") && !agent.contains("PowerShell/");
    BROWSER_HEADERS.iter().any(|name| request.headers().contains_key(*name))
        || header_text(request, USER_AGENT.as_str()).is_some_and(is_browser_agent)
        || request.headers().contains_key(ACCEPT_LANGUAGE) && !is_from_javascript_runtime(request)
}

/// Returns whether `request` comes from `fetch` in Node.js or Deno, which send
/// `Accept-Language: *`. They differ from browsers in headers that a page cannot set: Node.js sends
/// `Sec-Fetch-Mode` alone, and Deno accepts neither the encoding `deflate` nor `identity`.
fn is_from_javascript_runtime<B>(request: &Request<B>) -> bool {
    let is_unlike_browsers =
        |encodings: &str| !encodings.contains("deflate") && !encodings.contains("identity");
    header_text(request, ACCEPT_LANGUAGE.as_str()) == Some("*")
        && (request.headers().contains_key("sec-fetch-mode")
            || header_text(request, ACCEPT_ENCODING.as_str()).is_some_and(is_unlike_browsers))
}

/// Returns whether a web page from another origin than this node has sent `request`, with a method
/// that may change something.
pub(super) fn is_cross_site_write<B>(request: &Request<B>) -> bool {
    let Some(origin) = header_text(request, ORIGIN.as_str()) else { return false };
    // A proxy may rewrite `Host`. In that case only the browser's `Sec-Fetch-Site` shows that the
    // page is our own.
    let is_own = origin.split_once("://").map(|(_, host)| host)
        == header_text(request, HOST.as_str())
        || header_text(request, "sec-fetch-site") == Some("same-origin");
    !is_own && !matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Returns whether `request` is a POST that browsers send without a CORS preflight, from an origin
/// that is not listed in `api.cors_origins`.
pub(super) fn is_unlisted_without_preflight<B>(request: &Request<B>) -> bool {
    let needs_no_preflight = |content_type: &str| {
        let content_type = content_type.to_ascii_lowercase();
        CONTENT_TYPES_WITHOUT_PREFLIGHT
            .iter()
            .any(|simple_type| content_type.starts_with(simple_type))
    };
    request.method() == Method::POST
        && request.extensions().get::<ListedWebsite>().is_none()
        && header_text(request, CONTENT_TYPE.as_str()).is_none_or(needs_no_preflight)
}

fn header_text<'a, B>(request: &'a Request<B>, header: &str) -> Option<&'a str> {
    request.headers().get(header)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_suspect(host: &str, headers: &str) -> bool {
        let mut request = Request::builder().header(HOST, host);
        for (name, value) in headers.split('|').filter_map(|line| line.split_once('=')) {
            request = request.header(name, value);
        }
        website_name(&request.body(()).unwrap()).is_some()
    }

    #[test]
    fn only_a_name_of_the_public_dns_can_be_that_of_a_website() {
        let public = "a.example:80 A.Example. ai. 127.0.0.1.a.example localhost.a.example \
                      a.svc.example a.notlocalhost a.local";
        let private = "127.0.0.1:80 10.0.0.1 [::1]:80 [::ffff:1.2.3.4] localhost client1:6001 \
                       a.LOCALHOST client1.paxos a.b.svc a.b.svc.cluster.local.:6001";
        for (hosts, expected) in [(public, true), (private, false)] {
            for host in hosts.split(' ') {
                assert_eq!(is_suspect(host, "accept-language=en"), expected, "{host}");
            }
        }
    }

    #[test]
    fn a_page_cannot_pass_for_a_program() {
        for headers in [
            "origin=http://a.example",
            "user-agent=Mozilla/5.0",
            "user-agent=curl/8|accept-language=",
            "user-agent=node|accept-language=*|accept-encoding=gzip, deflate",
            "user-agent=Deno/2|accept-language=*|accept-encoding=identity",
            "user-agent=Mozilla/5.0 PowerShell/7.5|accept-language=en",
            "accept-language=*|sec-fetch-mode=cors|sec-fetch-site=same-origin",
        ] {
            assert!(is_suspect("a.example", headers), "{headers}");
        }
        for headers in [
            "user-agent=curl/8|accept=*/*",
            "user-agent=python-requests/2|accept-encoding=gzip, deflate|connection=keep-alive",
            "user-agent=node|accept-language=*|sec-fetch-mode=cors|accept-encoding=gzip, deflate",
            "user-agent=Deno/2|accept-language=*|accept-encoding=gzip,br",
            "user-agent=Mozilla/5.0 (Windows NT 10.0) WindowsPowerShell/5.1",
        ] {
            assert!(!is_suspect("a.example", headers), "{headers}");
        }
    }
}

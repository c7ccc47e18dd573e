//! Builds a client from URLs, with the default transport, which uses reqwest.

use std::error::Error as StdError;
use std::time::Duration;
use std::{fmt, io, iter};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, Identity, Url, redirect, retry};

use crate::transport::{Body, BoxFuture, Request, Response, Transport, describe_node};
use crate::{Client, Error, ErrorKind, Result};

/// How long a connection may take to open, with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an idle connection is kept. Shorter than the nodes' own idle timeout, so that a write
/// is never sent on a connection that the node is just closing.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest URL that the `http` crate accepts.
const URL_BYTES_MAX: usize = 65_534;

impl Client {
    /// Creates a client for the gateways (client nodes) at `urls`, such as `http://10.0.0.1:6001`.
    /// Connections are opened on demand, so this succeeds even if no node is reachable. The client
    /// never uses a proxy.
    ///
    /// Fails with [`ErrorKind::InvalidInput`] if there is no URL, or if a URL is invalid.
    pub fn connect(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        Self::builder(urls).build()
    }

    /// Like [`Client::connect`], but returns a [`Builder`] on which you can set a CA, a token or a
    /// client certificate.
    pub fn builder(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        let urls = urls.into_iter().map(|url| url.as_ref().trim().to_owned());
        let urls = urls.filter(|url| !url.is_empty()).collect();
        Builder { urls, ca_pem: None, client_identity_pem: None, token: None }
    }
}

/// The addresses and credentials of a new [`Client`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    urls: Vec<String>,
    ca_pem: Option<Vec<u8>>,
    client_identity_pem: Option<Vec<u8>>,
    token: Option<String>,
}

impl Builder {
    /// Trusts only the CAs in this PEM text, and not those of the system.
    pub fn ca(self, pem: impl Into<Vec<u8>>) -> Self {
        Self { ca_pem: Some(pem.into()), ..self }
    }

    /// Presents this client certificate to the nodes. Both `chain` and `key` are PEM texts.
    pub fn certificate(self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        Self { client_identity_pem: Some([chain.as_ref(), key.as_ref()].join(&b'\n')), ..self }
    }

    /// Sends this bearer token with each request. White space around the token is ignored.
    pub fn token(self, token: impl AsRef<str>) -> Self {
        let token = token.as_ref().trim_start_matches('\u{feff}').trim();
        Self { token: Some(token.to_owned()), ..self }
    }

    /// Validates the settings, and creates the client without connecting.
    ///
    /// Fails with [`ErrorKind::InvalidInput`] if a URL, a certificate or the token is invalid.
    pub fn build(self) -> Result<Client> {
        let urls =
            self.urls.iter().map(|url| self.validate_url(url)).collect::<Result<Vec<_>>>()?;
        let mut http = reqwest::Client::builder()
            .tls_backend_rustls()
            .http1_only()
            .no_proxy()
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT);
        if let Some(pem) = &self.ca_pem {
            let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
            let all = Certificate::from_pem_bundle(pem).ok().filter(|all| !all.is_empty());
            let wrong =
                || invalid_input_error("the CA is no PEM certificate; give the content of ca.crt");
            http = http.tls_certs_only(all.ok_or_else(wrong)?);
        } else if urls.iter().all(|url| url.starts_with("http:")) {
            // No URL uses TLS, so skip loading the system's CAs: the system may have none.
            http = http.tls_certs_only([]);
        }
        if let Some(pem) = &self.client_identity_pem {
            let wrong = |_| invalid_input_error("the certificate and its key must be PEM texts");
            http = http.identity(Identity::from_pem(pem).map_err(wrong)?);
        }
        if let Some(token) = &self.token {
            let wrong = |_| invalid_input_error("the token has characters that are not allowed");
            let bearer = format!("Bearer {token}");
            let mut bearer = HeaderValue::from_bytes(bearer.as_bytes()).map_err(wrong)?;
            bearer.set_sensitive(true);
            http = http.default_headers(HeaderMap::from_iter([(AUTHORIZATION, bearer)]));
        }
        let http = http.build().map_err(|error| {
            invalid_input_error(format!("cannot set up TLS: {}", root_cause(&error)))
        })?;
        Client::with_transports(
            urls.into_iter().map(|url| ReqwestTransport { http: http.clone(), url }),
        )
    }

    /// Validates a node's URL, and returns it normalized, without a trailing slash.
    fn validate_url(&self, text: &str) -> Result<String> {
        if text.contains('@') {
            return Err(invalid_input_error(
                "a URL cannot have a user or a password; give a token",
            ));
        }
        let is_usable =
            |url: &Url| matches!(url.scheme(), "http" | "https") && !text.contains(['?', '#']);
        let url = Url::parse(text).ok().filter(is_usable);
        let url = url
            .ok_or_else(|| invalid_input_error(format!("`{text}` is not like http://host:port")))?;
        if url.scheme() == "http" && (self.ca_pem.is_some() || self.client_identity_pem.is_some()) {
            return Err(invalid_input_error(format!(
                "`{text}` must begin with https to use certificates"
            )));
        }
        Ok(url.as_str().trim_end_matches('/').to_owned())
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// The default transport to one node.
struct ReqwestTransport {
    /// The HTTP client, which the transports of all nodes share.
    http: reqwest::Client,
    /// The base URL of the node, without a trailing slash.
    url: String,
}

impl Transport for ReqwestTransport {
    fn url(&self) -> &str {
        &self.url
    }

    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>>> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let url = format!("{}{}", self.url, head.uri);
            if url.len() > URL_BYTES_MAX {
                return Err(Error::not_sent(
                    ErrorKind::KeyTooLong,
                    "the key is too long for a URL",
                ));
            }
            // URL parsing normalizes away the segments `.` and `..`, which would address another
            // key.
            let url =
                Url::parse(&url).ok().filter(|parsed| parsed.path().ends_with(head.uri.path()));
            let url = url.ok_or_else(|| {
                invalid_input_error("use a transaction for the keys `.` and `..`")
            })?;
            let sent = self.http.request(head.method, url).headers(head.headers).body(body).send();
            let mut received = sent.await.map_err(|error| self.classify_error(&error))?;
            let status = received.status();
            let headers = std::mem::take(received.headers_mut());
            let broken = |error| Error::maybe_sent(ErrorKind::NoResponse, describe_cause(&error));
            let mut response = Response::new(received.bytes_stream().map_err(broken).boxed());
            *response.status_mut() = status;
            *response.headers_mut() = headers;
            Ok(response)
        })
    }
}

impl ReqwestTransport {
    /// Converts an error of reqwest. Only a failure to connect proves that nothing was sent.
    fn classify_error(&self, error: &reqwest::Error) -> Error {
        let node = describe_node(self);
        let why = describe_cause(error);
        let is_certificate_rejected = matches!(
            root_cause(error).downcast_ref(),
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_))
        );
        let kind = |usual| if is_certificate_rejected { ErrorKind::Certificate } else { usual };
        if error.is_connect() {
            Error::not_sent(kind(ErrorKind::Unreachable), format!("cannot reach {node}: {why}"))
        } else {
            Error::maybe_sent(kind(ErrorKind::NoResponse), format!("{node} did not answer: {why}"))
        }
    }
}

/// Describes why a request has failed.
fn describe_cause(error: &reqwest::Error) -> String {
    // rustls describes a closed connection with the address of its manual.
    let is_closed = causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::UnexpectedEof);
    if is_closed { "the connection was closed".to_owned() } else { root_cause(error).to_string() }
}

/// Returns the innermost source of `error`, which has the most specific message.
fn root_cause(error: &reqwest::Error) -> &(dyn StdError + 'static) {
    causes(error).last().unwrap_or(error)
}

/// Returns `error` and all its sources, from the outside in.
fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    let first: &(dyn StdError + 'static) = error;
    iter::successors(Some(first), |&error| {
        // `io::Error::source` skips the error that it wraps, so unwrap that error explicitly.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    })
}

fn invalid_input_error(message: impl fmt::Display) -> Error {
    Error::not_sent(ErrorKind::InvalidInput, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_may_have_any_characters_except_control_characters() {
        let build = |token| Client::builder(["http://127.0.0.1:1"]).token(token).build();
        assert!(build("größer").is_ok());
        assert!(build("two\nlines").is_err_and(|error| error.kind() == ErrorKind::InvalidInput));
    }
}

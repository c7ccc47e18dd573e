//! Makes a client from URLs, with a transport on reqwest.

use std::error::Error as StdError;
use std::time::Duration;
use std::{fmt, io, iter};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, Identity, Url, redirect, retry};

use crate::transport::{Body, BoxFuture, Request, Response, Transport, who};
use crate::{Client, Error, ErrorKind, Result};

/// How long a connection may take to open, with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shorter than that of the nodes, so that no write goes to a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest URL that the HTTP library takes.
const URL_BYTES_MAX: usize = 65_534;

impl Client {
    /// A client for the gateways at `urls`, such as `http://10.0.0.1:6001`. It opens its
    /// connections when it needs them, and never through a proxy.
    pub fn connect(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        Self::builder(urls).build()
    }

    /// The same with a CA, a token or a certificate.
    pub fn builder(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        let urls = urls.into_iter().map(|url| url.as_ref().trim().to_owned());
        let urls = urls.filter(|url| !url.is_empty()).collect();
        Builder { urls, ca: None, identity: None, token: None }
    }
}

/// The addresses and credentials of a new [`Client`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    urls: Vec<String>,
    ca: Option<Vec<u8>>,
    identity: Option<Vec<u8>>,
    token: Option<String>,
}

impl Builder {
    /// Trusts only the CAs in this PEM text, and not those of the system.
    pub fn ca(self, pem: impl Into<Vec<u8>>) -> Self {
        Self { ca: Some(pem.into()), ..self }
    }

    /// Shows this certificate to the nodes. Both texts are PEM.
    pub fn certificate(self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        Self { identity: Some([chain.as_ref(), key.as_ref()].join(&b'\n')), ..self }
    }

    /// Sends this token with each request. White space around it is ignored.
    pub fn token(self, token: impl AsRef<str>) -> Self {
        let token = token.as_ref().trim_start_matches('\u{feff}').trim();
        Self { token: Some(token.to_owned()), ..self }
    }

    /// Checks the settings, and makes the client.
    pub fn build(self) -> Result<Client> {
        let urls = self.urls.iter().map(|url| self.checked(url)).collect::<Result<Vec<_>>>()?;
        let mut http = reqwest::Client::builder()
            .tls_backend_rustls()
            .http1_only()
            .no_proxy()
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT);
        if let Some(pem) = &self.ca {
            let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
            let all = Certificate::from_pem_bundle(pem).ok().filter(|all| !all.is_empty());
            let wrong = || invalid("the CA is no PEM certificate; give the content of ca.crt");
            http = http.tls_certs_only(all.ok_or_else(wrong)?);
        } else if urls.iter().all(|url| url.starts_with("http:")) {
            // The system may have no CAs.
            http = http.tls_certs_only([]);
        }
        if let Some(pem) = &self.identity {
            let wrong = |_| invalid("the certificate and its key must be PEM texts");
            http = http.identity(Identity::from_pem(pem).map_err(wrong)?);
        }
        if let Some(token) = &self.token {
            let wrong = |_| invalid("the token has characters that are not allowed");
            let mut bearer = HeaderValue::try_from(format!("Bearer {token}")).map_err(wrong)?;
            bearer.set_sensitive(true);
            http = http.default_headers(HeaderMap::from_iter([(AUTHORIZATION, bearer)]));
        }
        let http =
            http.build().map_err(|it| invalid(format!("cannot set up TLS: {}", cause(&it))))?;
        Client::with_transports(urls.into_iter().map(|url| Node { http: http.clone(), url }))
    }

    fn checked(&self, text: &str) -> Result<String> {
        if text.contains('@') {
            return Err(invalid("a URL cannot have a user or a password; give a token"));
        }
        let is_usable =
            |url: &Url| matches!(url.scheme(), "http" | "https") && !text.contains(['?', '#']);
        let url = Url::parse(text).ok().filter(is_usable);
        let url = url.ok_or_else(|| invalid(format!("`{text}` is not like http://host:port")))?;
        if url.scheme() == "http" && (self.ca.is_some() || self.identity.is_some()) {
            return Err(invalid(format!("`{text}` must begin with https to use certificates")));
        }
        Ok(url.as_str().trim_end_matches('/').to_owned())
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("urls", &self.urls).finish_non_exhaustive()
    }
}

struct Node {
    http: reqwest::Client,
    url: String,
}

impl Transport for Node {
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
            let url = Url::parse(&url).ok().filter(|it| it.path().ends_with(head.uri.path()));
            let url = url.ok_or_else(|| invalid("use a transaction for the keys `.` and `..`"))?;
            let sent = self.http.request(head.method, url).headers(head.headers).body(body).send();
            let mut answer = sent.await.map_err(|error| self.failure(&error))?;
            let (status, headers) = (answer.status(), std::mem::take(answer.headers_mut()));
            let broken = |error| Error::maybe_sent(ErrorKind::NoResponse, cause(&error));
            let mut response = Response::new(answer.bytes_stream().map_err(broken).boxed());
            *response.status_mut() = status;
            *response.headers_mut() = headers;
            Ok(response)
        })
    }
}

impl Node {
    fn failure(&self, error: &reqwest::Error) -> Error {
        let (who, cause) = (who(self), cause(error));
        let is_refused = matches!(
            cause.downcast_ref(),
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_))
        );
        let kind = |usual| if is_refused { ErrorKind::Certificate } else { usual };
        if error.is_connect() {
            Error::not_sent(kind(ErrorKind::Unreachable), format!("cannot reach {who}: {cause}"))
        } else {
            Error::maybe_sent(kind(ErrorKind::NoResponse), format!("{who} did not answer: {cause}"))
        }
    }
}

/// The innermost error, which says what went wrong.
fn cause(error: &reqwest::Error) -> &(dyn StdError + 'static) {
    let first: &(dyn StdError + 'static) = error;
    let causes = iter::successors(Some(first), |&error| {
        // An I/O error does not name the one that it wraps as its source.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    });
    causes.last().unwrap_or(first)
}

fn invalid(message: impl fmt::Display) -> Error {
    Error::not_sent(ErrorKind::InvalidInput, message)
}

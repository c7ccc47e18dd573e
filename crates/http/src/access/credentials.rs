//! Extracts the credentials of a request: a token, a certificate, or both.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderMap};
use hyper::http::Extensions;

use super::{Hash, LOGIN_PREFIX, Users, hash};
use crate::tls::{Certificate, Secured};

/// The prefix of a token that carries a secret in base64. This form is used for secrets that are
/// not valid in an HTTP header.
const BASE64_TOKEN_PREFIX: &str = "paxosd-base64.";

/// A request extension that marks a request from a port with its own access rules
/// (`callers.separate`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeparatePort {
    /// The peer port, which only nodes may call.
    Peers,
    /// The port for API callers, where no caller is treated as a node. The port's TLS layer has
    /// already checked the encryption, and the CA of any client certificate.
    Callers {
        /// Whether the common name of a client certificate identifies the caller.
        common_names: bool,
    },
}

/// The credentials that a request presents.
#[derive(Debug, Clone, Default)]
pub(super) struct Credentials {
    /// The hash of the bearer token or password.
    pub(super) token: Option<Hash>,
    /// Whether the token came as the password of `Basic` authentication. A browser prompts for a
    /// password once and then sends it automatically, even with requests that another website
    /// triggers.
    pub(super) is_password: bool,
    /// Whether the token has the prefix of a login token.
    pub(super) is_login_token: bool,
    /// For a login token, the generation of its user: a number that identifies the user together
    /// with its password. The number is stored here so that a stream can continue after the login
    /// has expired.
    pub(super) login_user_id: Option<u64>,
    /// The caller's client certificate, if it has presented one.
    pub(super) certificate: Option<Arc<Certificate>>,
    /// The port at which the request arrived, if that port has access rules of its own.
    pub(super) port: Option<SeparatePort>,
}

impl Credentials {
    /// Reads `Authorization: Bearer TOKEN`, or `Basic` with the token as the password.
    pub(super) fn read(headers: &HeaderMap, extensions: &Extensions) -> Self {
        let port = extensions.get().copied();
        let ignores_certificate = port == Some(SeparatePort::Callers { common_names: false });
        let secured = extensions.get::<Secured>().filter(|_| !ignores_certificate);
        let certificate = secured.and_then(|secured| secured.certificate.clone());
        let text = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let (scheme, rest) = text.and_then(|text| text.split_once(' ')).unwrap_or_default();
        let is_password = scheme.eq_ignore_ascii_case("basic");
        let rest = rest.trim();
        let decoded = if is_password { password_of_basic_auth(rest) } else { decode_token(rest) };
        let is_bearer = scheme.eq_ignore_ascii_case("bearer");
        let secret = decoded.as_deref().filter(|_| is_password || is_bearer);
        let secret = secret.or(is_bearer.then_some(rest.as_bytes()));
        let is_login = secret.is_some_and(|secret| secret.starts_with(LOGIN_PREFIX.as_bytes()));
        Self {
            token: secret.map(hash),
            is_password,
            is_login_token: is_login,
            login_user_id: None,
            certificate,
            port,
        }
    }

    pub(super) const fn is_at_callers_port(&self) -> bool {
        matches!(self.port, Some(SeparatePort::Callers { .. }))
    }

    /// If the token belongs to a login that `users` has cached, records the user of that login.
    pub(super) fn with_cached_login(mut self, users: Option<&Users>) -> Self {
        if let Some((users, token)) = users.zip(self.unknown_login()) {
            self.login_user_id = users.use_login(&token);
        }
        self
    }

    /// Returns the token's hash if it is a login token whose user has not been found.
    pub(super) fn unknown_login(&self) -> Option<Hash> {
        self.token.filter(|_| self.is_login_token && self.login_user_id.is_none())
    }
}

/// Returns `secret` as a token that is valid in a header, encoding it if necessary.
pub(super) fn encode_as_token(secret: &str) -> String {
    let is_plain = secret.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && !secret.is_empty() && !secret.starts_with(BASE64_TOKEN_PREFIX) {
        return secret.to_owned();
    }
    format!("{BASE64_TOKEN_PREFIX}{}", STANDARD.encode(secret))
}

/// Decodes a token that wraps a base64-encoded secret. Returns `None` for a plain token.
fn decode_token(token: &str) -> Option<Vec<u8>> {
    STANDARD.decode(token.strip_prefix(BASE64_TOKEN_PREFIX)?).ok()
}

/// Extracts the password from the base64-encoded `user:password` of `Basic` authentication.
fn password_of_basic_auth(credentials: &str) -> Option<Vec<u8>> {
    let mut pair = STANDARD.decode(credentials).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some(pair.split_off(colon + 1))
}

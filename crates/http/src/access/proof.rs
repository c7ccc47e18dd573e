//! Reads what a caller shows: a token, a certificate, or both.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderMap};
use hyper::http::Extensions;

use super::{Hash, LOGIN_PREFIX, Users, hash};
use crate::tls::{Certificate, Secured};

/// Begins the token of a password that no header can carry. The password follows in base64.
const ENCODED: &str = "paxosd-base64.";

/// Marks a request that has come through a port with rules of its own (`callers.separate`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeparatePort {
    /// Only nodes may call here.
    Peers,
    /// Nobody is a node here. The port has checked the encryption, and the CA of a certificate.
    Callers {
        /// Whether the certificate names its caller.
        common_names: bool,
    },
}

/// What a caller shows.
#[derive(Debug, Clone, Default)]
pub(super) struct Proof {
    pub(super) token: Option<Hash>,
    /// A browser asks a person for a name and password, and then sends them by itself: also when a
    /// page of another website makes it call here.
    pub(super) is_password: bool,
    /// Whether the token looks like that of a login.
    pub(super) is_login: bool,
    /// The user of that login. It is kept, so a stream outlasts the login.
    pub(super) generation: Option<u64>,
    pub(super) certificate: Option<Arc<Certificate>>,
    pub(super) port: Option<SeparatePort>,
}

impl Proof {
    /// Reads `Authorization: Bearer TOKEN`, or `Basic` with the token as the password.
    pub(super) fn read(headers: &HeaderMap, extensions: &Extensions) -> Self {
        let port = extensions.get().copied();
        let is_nameless = port == Some(SeparatePort::Callers { common_names: false });
        let secured = extensions.get::<Secured>().filter(|_| !is_nameless);
        let certificate = secured.and_then(|secured| secured.certificate.clone());
        let text = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let (scheme, rest) = text.and_then(|text| text.split_once(' ')).unwrap_or_default();
        let (is_password, rest) = (scheme.eq_ignore_ascii_case("basic"), rest.trim());
        let decoded = if is_password { password_in(rest) } else { secret_in(rest) };
        let is_bearer = scheme.eq_ignore_ascii_case("bearer");
        let secret = decoded.as_deref().filter(|_| is_password || is_bearer);
        let secret = secret.or(is_bearer.then_some(rest.as_bytes()));
        let is_login = secret.is_some_and(|it| it.starts_with(LOGIN_PREFIX.as_bytes()));
        Self { token: secret.map(hash), is_password, is_login, generation: None, certificate, port }
    }

    pub(super) const fn is_at_callers_port(&self) -> bool {
        matches!(self.port, Some(SeparatePort::Callers { .. }))
    }

    /// Adds the user of its login, if `users` know it.
    pub(super) fn with_login(mut self, users: Option<&Users>) -> Self {
        if let Some((users, token)) = users.zip(self.unknown_login()) {
            self.generation = users.use_login(&token);
        }
        self
    }

    pub(super) fn unknown_login(&self) -> Option<Hash> {
        self.token.filter(|_| self.is_login && self.generation.is_none())
    }
}

/// `secret` in a form that every header can carry.
pub(super) fn token_for(secret: &str) -> String {
    let is_plain = secret.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && !secret.is_empty() && !secret.starts_with(ENCODED) {
        return secret.to_owned();
    }
    format!("{ENCODED}{}", STANDARD.encode(secret))
}

/// The secret that `token` stands for, if it is not the token itself.
fn secret_in(token: &str) -> Option<Vec<u8>> {
    STANDARD.decode(token.strip_prefix(ENCODED)?).ok()
}

/// The password in the credentials of `Basic`.
fn password_in(credentials: &str) -> Option<Vec<u8>> {
    let mut pair = STANDARD.decode(credentials).ok()?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some(pair.split_off(colon + 1))
}

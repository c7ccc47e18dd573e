//! One request, and the rules for sending it again.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request};
use serde::Serialize;

use crate::{Error, ErrorKind, Result};

/// The longest response in bytes: ten thousand values of 25 KiB.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Whether a request changes data, and whether a second node may get it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It reads, or nobody needs to know whether it was applied.
    None,
    /// It writes, but only once, however many nodes get it.
    Idempotent,
    /// It writes each time. A second node gets it only if the first one certainly did not apply it.
    Write,
}

/// A request for any node.
#[derive(Debug, Clone)]
#[must_use]
pub struct Call {
    pub(crate) effect: Effect,
    method: Method,
    pub(crate) path: String,
    headers: HeaderMap,
    body: Bytes,
    /// Whether the query tells the node how much time is left.
    is_timed: bool,
    pub(crate) is_for_leader: bool,
    pub(crate) response_bytes_max: usize,
}

impl Call {
    /// A request without a body.
    pub fn new(effect: Effect, method: Method, path: impl Into<String>) -> Self {
        Self {
            effect,
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            is_timed: true,
            is_for_leader: false,
            response_bytes_max: RESPONSE_BYTES_MAX,
        }
    }

    /// A read.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Effect::None, Method::GET, path)
    }

    /// A request with `body` as JSON.
    pub fn post(effect: Effect, path: &str, body: &impl Serialize) -> Result<Self> {
        let body = serde_json::to_vec(body).map_err(|error| {
            Error::new(ErrorKind::InvalidInput, format!("cannot encode the request: {error}"))
        })?;
        let json = HeaderValue::from_static("application/json");
        Ok(Self::new(effect, Method::POST, path).header(CONTENT_TYPE, json).body(body.into()))
    }

    /// Sends the path as it is, without `timeout_ms`.
    pub fn untimed(self) -> Self {
        Self { is_timed: false, ..self }
    }

    /// Only the leader serves it, so the refusal of a follower says little.
    pub fn for_leader(self) -> Self {
        Self { is_for_leader: true, ..self }
    }

    /// Adds an option to the query, if it has a value.
    pub(crate) fn option(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let mark = if self.path.contains('?') { '&' } else { '?' };
            self.path = format!("{}{mark}{name}={value}", self.path);
        }
        self
    }

    pub(crate) fn stale(self, is_stale: bool) -> Self {
        self.option("consistency", is_stale.then_some("stale"))
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Adds an idempotency key.
    pub(crate) fn keyed(self, key: &str) -> Result<Self> {
        let value = HeaderValue::try_from(key).map_err(|_| {
            let why = format!("{key:?} has characters that are not allowed");
            Error::new(ErrorKind::InvalidInput, why)
        })?;
        let call = self.header(HeaderName::from_static("idempotency-key"), value);
        Ok(Self { effect: Effect::Idempotent, ..call })
    }

    /// The same write of keys in the form that no node applies without obeying `key`.
    pub(super) fn once(self, key: &str) -> Result<Self> {
        Self { path: format!("/once{}", self.path), ..self }.keyed(key)
    }

    pub(super) const fn body_bytes(&self) -> usize {
        self.body.len()
    }

    pub(crate) fn body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    /// The request for a node that has the time `left`.
    pub(super) fn request(&self, left: Duration) -> Result<Request<Bytes>> {
        let timeout_ms = self.is_timed.then_some(left.as_millis().max(1));
        let Self { method, path, headers, body, .. } =
            self.clone().option("timeout_ms", timeout_ms);
        let mut request = Request::new(body);
        // All parts of the path are encoded, so only its length can be wrong.
        let too_long = |_| Error::new(ErrorKind::KeyTooLong, "the key is too long for a URL");
        *request.uri_mut() = path.try_into().map_err(too_long)?;
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

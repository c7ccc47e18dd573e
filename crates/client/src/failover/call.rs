//! One request, and the rules for sending it again.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request};
use serde::Serialize;

use crate::{Error, ErrorKind, Result};

/// The size limit of a response. It allows for ten thousand values of 25 KiB.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Whether a request changes data, which determines whether it may be retried on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The request only reads, or it does not matter whether or how often it is applied.
    None,
    /// The request writes, but takes effect only once, however many nodes receive it.
    Idempotent,
    /// The request writes each time that it is applied. It goes to a second node only if the first
    /// node certainly did not apply it.
    Write,
}

/// A request that is not yet addressed to a particular node.
#[derive(Debug, Clone)]
#[must_use]
pub struct Call {
    /// Whether the request changes data, which determines how it may be retried.
    pub(crate) effect: Effect,
    method: Method,
    /// The path of the URL, with its query.
    pub(crate) path: String,
    headers: HeaderMap,
    body: Bytes,
    /// Whether to add `timeout_ms` to the query, which tells the node how much time is left.
    adds_timeout_parameter: bool,
    /// Whether only the leader serves this request. See `for_leader`.
    pub(crate) is_for_leader: bool,
    /// The size limit of the response body.
    pub(crate) response_bytes_max: usize,
}

impl Call {
    /// Creates a request without a body.
    pub fn new(effect: Effect, method: Method, path: impl Into<String>) -> Self {
        Self {
            effect,
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            adds_timeout_parameter: true,
            is_for_leader: false,
            response_bytes_max: RESPONSE_BYTES_MAX,
        }
    }

    /// Creates a `GET` request, which is safe to retry.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Effect::None, Method::GET, path)
    }

    /// Creates a `POST` request with `body` encoded as JSON.
    pub fn post(effect: Effect, path: &str, body: &impl Serialize) -> Result<Self> {
        let body = serde_json::to_vec(body).map_err(|error| {
            Error::new(ErrorKind::InvalidInput, format!("cannot encode the request: {error}"))
        })?;
        let json = HeaderValue::from_static("application/json");
        Ok(Self::new(effect, Method::POST, path).header(CONTENT_TYPE, json).body(body.into()))
    }

    /// Sends the path as it is, without `timeout_ms`.
    pub fn untimed(self) -> Self {
        Self { adds_timeout_parameter: false, ..self }
    }

    /// Marks a request that only the leader serves. A follower's refusal is then reported as
    /// `NotLeader`, unless another node returns a different error.
    pub fn for_leader(self) -> Self {
        Self { is_for_leader: true, ..self }
    }

    /// Adds the query parameter `name`, unless `value` is `None`. The value must already be
    /// URL-encoded.
    pub(crate) fn with_query_parameter(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let mark = if self.path.contains('?') { '&' } else { '?' };
            self.path = format!("{}{mark}{name}={value}", self.path);
        }
        self
    }

    pub(crate) fn with_stale_consistency(self, is_stale: bool) -> Self {
        self.with_query_parameter("consistency", is_stale.then_some("stale"))
    }

    pub(crate) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Adds an idempotency key, which makes the request safe to retry.
    pub(crate) fn with_idempotency_key(self, key: &str) -> Result<Self> {
        // Unlike the conversion from a string, `from_bytes` accepts characters outside ASCII.
        let value = HeaderValue::from_bytes(key.as_bytes()).map_err(|_| {
            let why = format!("{key:?} has characters that are not allowed");
            Error::new(ErrorKind::InvalidInput, why)
        })?;
        let call = self.header(HeaderName::from_static("idempotency-key"), value);
        Ok(Self { effect: Effect::Idempotent, ..call })
    }

    /// Adds the idempotency `key` to a put, delete or transaction, and prefixes its path with
    /// `/once`. An older node would ignore the key, and apply a retry a second time. The prefix
    /// prevents that, because older nodes reject `/once` paths.
    pub(super) fn with_once_path_and_key(self, key: &str) -> Result<Self> {
        Self { path: format!("/once{}", self.path), ..self }.with_idempotency_key(key)
    }

    pub(super) const fn body_bytes(&self) -> usize {
        self.body.len()
    }

    pub(crate) fn body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    /// Builds the HTTP request for one attempt, which has the time `left`.
    pub(super) fn to_http_request(&self, left: Duration) -> Result<Request<Bytes>> {
        let timeout_ms = self.adds_timeout_parameter.then_some(left.as_millis().max(1));
        let Self { method, path, headers, body, .. } =
            self.clone().with_query_parameter("timeout_ms", timeout_ms);
        let mut request = Request::new(body);
        // All parts of the path are URL-encoded, so parsing can only fail because of its length.
        let too_long = |_| Error::new(ErrorKind::KeyTooLong, "the key is too long for a URL");
        *request.uri_mut() = path.try_into().map_err(too_long)?;
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idempotency_key_may_have_any_characters_except_control_characters() {
        let call = || Call::new(Effect::Write, Method::POST, "/send");
        let sent = call().with_idempotency_key("größer").unwrap();
        assert_eq!(sent.headers["idempotency-key"].as_bytes(), "größer".as_bytes());
        let refused = call().with_idempotency_key("two\nlines").unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
    }
}

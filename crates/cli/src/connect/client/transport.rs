//! Sends the requests of the client library with an [`HttpClient`].

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::header::EXPECT;
use paxosd_client::transport::{Body, BoxFuture, Request, Response, Transport};
use paxosd_client::{Error, ErrorKind};
use paxosd_http::client::{CONTINUE, Fault, with_causes};
use paxosd_http::{Address, ClientError, HttpClient};

use crate::endpoint::Endpoint;

/// A larger body is announced with `Expect: 100-continue`. A node that refuses a large body closes
/// the connection, and a caller that is still sending would never see the response.
const BODY_BYTES_MAX_WITHOUT_EXPECT: usize = 64 << 10;

/// The approximate maximum length of a request path, in bytes. The exact limit depends on the
/// length of the host.
const URL_PATH_BYTES_MAX: usize = 65_000;

/// The transport to one node.
pub(super) struct NodeTransport {
    /// The HTTP client. If `endpoint` names a cluster, this client rejects a node of any other
    /// cluster.
    http: HttpClient,
    /// The node's address and path prefix.
    endpoint: Endpoint,
    /// `endpoint` as text, for error messages.
    url: String,
}

impl NodeTransport {
    pub(super) fn new(http: &HttpClient, endpoint: &Endpoint) -> Self {
        let http = endpoint.cluster.clone().map_or_else(|| http.clone(), |id| http.within(id));
        Self { http, endpoint: endpoint.clone(), url: endpoint.to_string() }
    }
}

impl Transport for NodeTransport {
    fn url(&self) -> &str {
        &self.url
    }

    fn name(&self) -> Option<&str> {
        self.endpoint.name.as_deref()
    }

    fn send(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        if request.body().len() > BODY_BYTES_MAX_WITHOUT_EXPECT {
            request.headers_mut().insert(EXPECT, CONTINUE);
        }
        let path = self.endpoint.prefixed_path(&request.uri().to_string());
        Box::pin(async move {
            let sent = self.http.open(&self.endpoint.address, &path, request.map(Full::new)).await;
            let response = sent.map_err(|fault| to_client_error(self.name(), &fault))?;
            let broken =
                |error| Error::maybe_sent(ErrorKind::NoResponse, root_cause(&with_causes(&error)));
            Ok(response.map(|body| body.into_data_stream().map_err(broken).boxed()))
        })
    }
}

/// Converts a failed HTTP request to the node `name` into an error of the client library. The error
/// says whether the request may have been sent.
fn to_client_error(name: Option<&str>, Fault { error, is_certificate }: &Fault) -> Error {
    let kind = match error {
        _ if *is_certificate => ErrorKind::Certificate,
        ClientError::NoUri { path, .. } if path.len() > URL_PATH_BYTES_MAX => {
            return Error::not_sent(ErrorKind::KeyTooLong, "the key is too long for a URL");
        }
        ClientError::NotSent { .. } | ClientError::NoUri { .. } => ErrorKind::Unreachable,
        ClientError::Broken { .. } | ClientError::Timeout { .. } => ErrorKind::NoResponse,
        ClientError::TooLarge { .. } => ErrorKind::ResponseTooLarge,
        ClientError::OtherCluster { .. } => ErrorKind::OtherCluster,
    };
    let make = if error.is_certainly_not_sent() { Error::not_sent } else { Error::maybe_sent };
    make(kind, describe_transport_error(name, error))
}

/// Describes why the node called `name` gave no response.
pub(crate) fn describe_transport_error(name: Option<&str>, error: &ClientError) -> String {
    let who = |to: &Address| match name {
        Some(name) => format!("{name} ({to})"),
        None => to.to_string(),
    };
    match error {
        ClientError::NotSent { to, cause } => {
            format!("cannot reach {}: {}", who(to), root_cause(cause))
        }
        ClientError::Broken { to, cause } => {
            format!("{} did not answer: {}", who(to), root_cause(cause))
        }
        ClientError::Timeout { to, after } => {
            format!("{} did not answer within {} ms", who(to), after.as_millis())
        }
        ClientError::TooLarge { to, bytes_max } => {
            format!("the answer of {} is larger than {bytes_max} bytes", who(to))
        }
        ClientError::OtherCluster { to, other, .. } => format!("{} {other}", who(to)),
        ClientError::NoUri { .. } => error.to_string(),
    }
}

/// Extracts the root cause from an error chain that is joined by colons, and drops the OS error
/// number.
fn root_cause(causes: &str) -> String {
    let last = causes.rsplit(": ").next().unwrap_or(causes);
    let mut reason = last.split(" (os error").next().unwrap_or(last).to_owned();
    if let Some(first) = reason.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    reason
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::exit::{Failure, IS_CLUSTER_RUNNING_HINT, WRONG_CERTIFICATE_HINT};

    #[test]
    fn only_a_refused_certificate_gets_the_hint_about_the_ca() {
        for (is_certificate, hint) in
            [(true, WRONG_CERTIFICATE_HINT), (false, IS_CLUSTER_RUNNING_HINT)]
        {
            let error = ClientError::NotSent { to: Address::new("a", 1), cause: "refused".into() };
            let error =
                to_client_error(Some("certificate-store"), &Fault { error, is_certificate });
            assert_eq!(Failure::from(error).hint.as_deref(), Some(hint));
        }
    }

    #[test]
    fn a_node_without_a_response_is_named_with_the_reason() {
        let to = Address::new("127.0.0.1", 6001);
        let cause = "client error (Connect): tcp connect error: Connection refused (os error 111)";
        let error = ClientError::NotSent { to, cause: cause.to_owned() };
        assert_eq!(
            describe_transport_error(None, &error),
            "cannot reach 127.0.0.1:6001: connection refused"
        );
        let named = "cannot reach client1 (127.0.0.1:6001): connection refused";
        assert_eq!(describe_transport_error(Some("client1"), &error), named);
    }
}

//! A client of the API server: JSON over HTTP/2 and TLS.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use serde::de::DeserializeOwned;
use testkit::grpc::{WINDOW_BYTES, chunk};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::{BROKEN, Setback, UNREACHABLE, connect};

/// Where the API server is, and how it and its callers know each other.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    authorization: String,
}

impl Access {
    pub(crate) fn new(
        address: SocketAddr,
        certificate: CertificateDer<'static>,
        token: &str,
    ) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(certificate).context("trust the API server")?;
        let mut tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .context("choose the versions of TLS")?
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { address, tls: Arc::new(tls), authorization: format!("Bearer {token}") })
    }
}

/// A connection. Its copies share it.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    requests: SendRequest<Bytes>,
    authorization: String,
}

impl Client {
    pub(crate) async fn connect(access: &Access) -> Result<Self, Setback> {
        let stream = connect(access.address).await?;
        let name = ServerName::try_from("localhost").expect("it is a valid name");
        let stream = TlsConnector::from(Arc::clone(&access.tls)).connect(name, stream).await;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(stream.map_err(|_| UNREACHABLE)?)
            .await
            .map_err(|_| UNREACHABLE)?;
        // It ends with the last copy of the client. Each request learns of its errors.
        tokio::task::spawn_local(connection);
        Ok(Self { requests, authorization: access.authorization.clone() })
    }

    /// The whole answer, if it grants the request.
    pub(crate) async fn ask(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<Vec<u8>, Setback> {
        let mut answer = self.open(method, path, body).await?;
        while answer.read().await? {}
        Ok(answer.unread)
    }

    /// Likewise, as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<T, Setback> {
        parsed(&self.ask(method, path, body).await?)
    }

    /// The beginning of the answer, if it grants the request.
    pub(crate) async fn open(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<Answer, Setback> {
        let request = Request::builder()
            .method(method)
            .uri(format!("https://localhost{path}"))
            .header(AUTHORIZATION, &self.authorization)
            .header(CONTENT_TYPE, "application/json")
            .body(())
            .expect("paths and tokens are ASCII");
        let mut requests = self.requests.clone().ready().await.map_err(|_| BROKEN)?;
        let (response, mut stream) =
            requests.send_request(request, body.is_empty()).map_err(|_| BROKEN)?;
        if !body.is_empty() {
            stream.send_data(body.into(), true).map_err(|_| BROKEN)?;
        }
        let response = response.await.map_err(|_| BROKEN)?;
        if !response.status().is_success() {
            return Err(Setback::Refused(format!("status {}", response.status().as_u16())));
        }
        Ok(Answer { body: response.into_body(), unread: Vec::new() })
    }
}

/// An answer that is arriving.
#[derive(Debug)]
pub(crate) struct Answer {
    body: RecvStream,
    unread: Vec<u8>,
}

impl Answer {
    /// The next line of a watch, as JSON.
    pub(crate) async fn line<T: DeserializeOwned>(&mut self) -> Result<T, Setback> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                return parsed(self.unread.drain(..=end).as_slice());
            }
            if !self.read().await? {
                return Err(Setback::Lost("the watch has ended"));
            }
        }
    }

    /// Returns whether there was more.
    async fn read(&mut self) -> Result<bool, Setback> {
        let Some(data) = chunk(&mut self.body).await? else { return Ok(false) };
        self.unread.extend_from_slice(&data);
        Ok(true)
    }
}

fn parsed<T: DeserializeOwned>(json: &[u8]) -> Result<T, Setback> {
    serde_json::from_slice(json).map_err(|_| Setback::Refused("an unreadable answer".to_owned()))
}

//! Holds the current certificates, which can be replaced at run time. Also detects open connections
//! that must close after such a change.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

use super::refusal::is_peer_without_tls;
use super::{Certificate, Certificates, Secured, TlsMode};
use crate::stream::Stream;

/// The longest timer for the expiry of a certificate. No connection stays open for longer.
const EXPIRY_TIMER_MAX: Duration = Duration::from_hours(365 * 24);

/// Why an open connection must be closed for reasons of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Outdated {
    /// The peer's certificate has expired.
    #[error("the peer's certificate has ended")]
    Ended,
    /// The CA of the peer's certificate is no longer trusted.
    #[error("this node no longer trusts the CA of the peer's certificate")]
    Distrusted,
    /// The connection is not encrypted, and TLS has become required.
    #[error("it is not encrypted, and TLS is required now")]
    Plain,
}

/// A handle to the current certificates of a process, if it has any. Clones see the same updates.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The current certificates, or `None` without TLS. Open connections watch this for changes.
    certificates: Arc<watch::Sender<Option<Arc<Certificates>>>>,
    /// An address and a host name. When this process connects to the address, it verifies the
    /// peer's certificate against the host name instead.
    verified_name_override: Arc<Mutex<Option<(String, String)>>>,
}

impl Tls {
    /// Uses `certificates` for new connections from now on.
    pub fn set(&self, certificates: Option<Arc<Certificates>>) {
        self.certificates.send_replace(certificates);
    }

    /// Returns the current certificates.
    #[must_use]
    pub fn now(&self) -> Option<Arc<Certificates>> {
        self.certificates.borrow().clone()
    }

    /// Sets an address and a host name: connections to the address then verify the peer's
    /// certificate against the host name. This is needed to call a node at its listening address,
    /// which its certificate may not contain.
    pub fn set_alias(&self, address_and_host: Option<(String, String)>) {
        *self.verified_name_override.lock() = address_and_host;
    }

    /// Completes when a connection must close, because the peer's certificate has expired or its CA
    /// is no longer trusted, or because the connection is unencrypted (`secured` is `None`) and TLS
    /// is required.
    pub(crate) async fn until_outdated(&self, secured: Option<&Secured>) -> Outdated {
        let presented = secured.and_then(|secured| secured.certificate.as_deref());
        let is_outdated = |current: &Option<Arc<Certificates>>| {
            current.as_ref().is_some_and(|current| match (secured, presented) {
                (None, _) => current.mode() == TlsMode::Required,
                (Some(_), None) => false,
                (Some(_), Some(presented)) => !current.still_trusts_issuer_of(presented),
            })
        };
        let mut changes = self.certificates.subscribe();
        tokio::select! {
            () = until_expired(presented) => Outdated::Ended,
            // `wait_for` cannot fail, because `self` owns the sender.
            Ok(_) = changes.wait_for(is_outdated) => match secured {
                Some(_) => Outdated::Distrusted,
                None => Outdated::Plain,
            },
        }
    }

    /// Connects with `dial`, and starts TLS if there are certificates. The peer's certificate must
    /// be valid for `name`. If TLS is optional and the peer does not support it, dials again
    /// without TLS.
    ///
    /// # Errors
    /// When the connection cannot be opened, or a certificate is refused.
    pub async fn connect<F: Future<Output = io::Result<TcpStream>>>(
        &self,
        name: &str,
        dial: impl Fn() -> F,
    ) -> io::Result<Stream> {
        let Some(certificates) = self.now() else { return dial().await.map(Stream::Plain) };
        let alias = self.verified_name_override.lock().clone();
        let name =
            alias.as_ref().filter(|(address, _)| address == name).map_or(name, |(_, host)| host);
        match certificates.connect(dial().await?, name).await {
            Err(error)
                if certificates.mode() == TlsMode::Optional && is_peer_without_tls(&error) =>
            {
                dial().await.map(Stream::Plain)
            }
            connected => connected,
        }
    }
}

/// Completes when `certificate` expires. Never completes without a certificate.
async fn until_expired(certificate: Option<&Certificate>) {
    match certificate {
        // Cap the duration, because tokio's timers cannot run for more than about two years.
        Some(certificate) => sleep(certificate.left().min(EXPIRY_TIMER_MAX)).await,
        None => pending().await,
    }
}

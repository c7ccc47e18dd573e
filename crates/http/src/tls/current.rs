//! Holds the certificates that count now, and ends the connections that they do not allow.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::types::locks::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

use super::refusal::is_no_tls;
use super::{Certificate, Certificates, Secured, TlsMode};
use crate::stream::Stream;

/// No connection is open for longer.
const LONG: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Why a connection must end, although nobody has closed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Outdated {
    /// The certificate of the other side is no longer valid.
    #[error("the peer's certificate has ended")]
    Ended,
    /// Its authority was removed.
    #[error("this node no longer trusts the CA of the peer's certificate")]
    Distrusted,
    /// It has no TLS.
    #[error("it is not encrypted, and TLS is required now")]
    Plain,
}

/// The certificates that count now, if there are any. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    certificates: Arc<watch::Sender<Option<Arc<Certificates>>>>,
    /// An address, and the host whose certificate is expected there.
    alias: Arc<Mutex<Option<(String, String)>>>,
}

impl Tls {
    /// Uses `certificates` for new connections from now on.
    pub fn set(&self, certificates: Option<Arc<Certificates>>) {
        self.certificates.send_replace(certificates);
    }

    /// The certificates that count now.
    #[must_use]
    pub fn now(&self) -> Option<Arc<Certificates>> {
        self.certificates.borrow().clone()
    }

    /// Expects the certificate of a host at another address, where that node listens.
    #[doc(hidden)]
    pub fn set_alias(&self, address_and_host: Option<(String, String)>) {
        *self.alias.lock() = address_and_host;
    }

    /// Completes when a connection must end because of what is known about the other side.
    pub(crate) async fn outdates(&self, secured: Option<&Secured>) -> Outdated {
        let shown = secured.and_then(|secured| secured.certificate.as_deref());
        let is_outdated = |now: &Option<Arc<Certificates>>| {
            now.as_ref().is_some_and(|now| match (secured, shown) {
                (None, _) => now.mode() == TlsMode::Required,
                (Some(_), None) => false,
                (Some(_), Some(shown)) => !now.trusts(shown),
            })
        };
        let mut changes = self.certificates.subscribe();
        tokio::select! {
            () = end_of(shown) => Outdated::Ended,
            // This process has a sender as long as it has the connection.
            Ok(_) = changes.wait_for(is_outdated) => match secured {
                Some(_) => Outdated::Distrusted,
                None => Outdated::Plain,
            },
        }
    }

    /// Connects with `dial`, and encrypts the connection if there are certificates. That of the
    /// other side must be valid for `name`.
    ///
    /// # Errors
    /// When there is no connection, or a certificate is refused. If TLS is optional, a node that
    /// does not speak it is called without.
    pub async fn connect<F: Future<Output = io::Result<TcpStream>>>(
        &self,
        name: &str,
        dial: impl Fn() -> F,
    ) -> io::Result<Stream> {
        let Some(certificates) = self.now() else { return dial().await.map(Stream::Plain) };
        let alias = self.alias.lock().clone();
        let name = alias.as_ref().filter(|(address, _)| address == name).map_or(name, |it| &it.1);
        match certificates.connect(dial().await?, name).await {
            Err(error) if certificates.mode() == TlsMode::Optional && is_no_tls(&error) => {
                dial().await.map(Stream::Plain)
            }
            connected => connected,
        }
    }
}

/// Completes when `certificate` ends, if there is one.
async fn end_of(certificate: Option<&Certificate>) {
    match certificate {
        // No timer runs for longer than two years.
        Some(certificate) => sleep(certificate.left().min(LONG)).await,
        None => pending().await,
    }
}

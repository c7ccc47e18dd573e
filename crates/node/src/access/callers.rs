//! Reads the certificate and the CA of the callers' port: an optional separate port for external
//! clients.

use std::sync::Arc;

use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::Role;
use paxosd_http::tls::Pem;
use paxosd_http::tls::pem::Content;
use paxosd_http::{Certificates, TlsMode};

use super::files::{NamedFile, TlsFiles, advertised_hosts};

/// Returns the TLS files of the separate port for callers, or `None` if `node` serves no such port
/// with TLS.
pub(super) fn tls_files(config: &Config, node: &NodeConfig) -> Option<TlsFiles> {
    let callers = &config.callers;
    if node.role != Role::Client || callers.certificate_file.is_empty() {
        return None;
    }
    let machine = config.machine_of(&node.name)?;
    let file = |setting, path: &str, content| {
        NamedFile::new(setting, &path.replace("{machine}", &machine.name), Some(content))
    };
    let chain = file("callers.certificate_file", &callers.certificate_file, Content::Certificates);
    let client_authorities = (!callers.ca_file.is_empty())
        .then(|| file("callers.ca_file", &callers.ca_file, Content::Certificates));
    // `TlsFiles` always needs a CA file, but this port opens no connections and so verifies no
    // servers. If callers have no CA, the port's own certificate chain serves as a placeholder,
    // which authenticates no caller.
    let authorities = client_authorities.as_ref().unwrap_or(&chain).clone();
    let key = file("callers.key_file", &callers.key_file, Content::Key);
    Some(TlsFiles { authorities, client_authorities, chain, key })
}

/// Reads the certificates of the separate port for callers. Returns `known` if the files have not
/// changed.
pub(super) fn read_certificates(
    config: &Config,
    node: &NodeConfig,
    known: Option<Arc<Certificates>>,
) -> Result<Option<Arc<Certificates>>, String> {
    let Some(files) = tls_files(config, node) else { return Ok(None) };
    let pem = Pem { mode: TlsMode::Required, ..files.read_pem(config, true)? };
    if known.as_ref().is_some_and(|known| *known.pem() == pem) {
        return Ok(known);
    }
    let read = Certificates::read_for_callers(pem.clone(), &config.tls.cipher_suites);
    let read = read.map_err(|error| files.explain_tls_error(&pem, &error))?;
    files.check_replacement(known.as_deref(), read, &advertised_hosts(config, node))
}

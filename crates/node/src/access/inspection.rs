//! Checks the token, key and certificate files that a configuration names, in the same way as a
//! starting node does.

use std::io::ErrorKind;

use paxosd_config::{Config, NodeConfig};
use paxosd_http::access::{NodeKeys, SecretsError, Tokens};
use paxosd_http::tls::pem::{alternative_names, chain_fault};
use paxosd_http::tls::{Renewal, is_not_valid_yet};

use super::files::{NamedFile, ReadError, TlsFiles, read_node_certificates};
use super::{NOT_VALID_YET_WARNING, callers, expiry_warning};

/// The problems found in the credential files. Each message appears once, even if many nodes share
/// the file.
#[derive(Debug, Default)]
pub struct Inspection {
    /// Why a node would not start, or would be refused by the others.
    pub errors: Vec<String>,
    /// Problems that do not stop a node yet, such as a certificate that expires soon.
    pub warnings: Vec<String>,
    /// The files that do not exist. They may be on another machine.
    pub absent: Vec<String>,
    /// The files that this user may not read.
    pub unreadable: Vec<String>,
}

impl Inspection {
    /// Checks the files of `me`, or those of all nodes in `config` if `me` is `None`.
    #[must_use]
    pub fn of(config: &Config, me: Option<&NodeConfig>) -> Self {
        let mut found = Self::default();
        found.check_secrets(NamedFile::tokens(config), |text| Tokens::parse(text).err());
        found.check_secrets(NamedFile::node_keys(config), |text| NodeKeys::parse(text).err());
        for node in me.map_or_else(|| certificate_owners(config), |me| vec![me]) {
            if let Some(files) = TlsFiles::of(config, &node.name) {
                found.check_tls(&files, || read_node_certificates(config, Some(node), None).err());
            }
            if let Some(files) = callers::tls_files(config, node) {
                found.check_tls(&files, || callers::read_certificates(config, node, None).err());
            }
        }
        found
    }

    /// Checks a token file or key file, if it is configured. `fault` returns the parse error for
    /// its text.
    fn check_secrets(&mut self, file: Option<NamedFile>, fault: fn(&str) -> Option<SecretsError>) {
        if let Some(file) = file
            && let Some(error) = self.read_or_record_problem(&file).and_then(|text| fault(&text))
        {
            push_unique(&mut self.errors, file.error_message(&error.to_string()));
        }
    }

    /// Checks one set of TLS files. If all of them are readable, `refusal` runs the check that a
    /// node runs at its start. Otherwise only the certificate chain is checked.
    fn check_tls(&mut self, files: &TlsFiles, refusal: impl FnOnce() -> Option<String>) {
        let [authorities, chain, key] = [&files.authorities, &files.chain, &files.key]
            .map(|file| self.read_or_record_problem(file));
        let has_callers =
            files.client_authorities.iter().all(|file| self.read_or_record_problem(file).is_some());
        let Some(chain) = chain else { return };
        let fault = if authorities.is_some() && key.is_some() && has_callers {
            refusal()
        } else {
            chain_fault(&chain, key.as_deref()).map(|why| files.chain.error_message(&why))
        };
        if let Some(fault) = fault {
            return push_unique(&mut self.errors, fault);
        }
        if is_not_valid_yet(&chain) {
            push_unique(&mut self.warnings, files.chain.error_message(NOT_VALID_YET_WARNING));
        }
        if let Some(expiry) = Renewal::due(&Renewal::all(&chain, &authorities.unwrap_or_default()))
        {
            let file = files.file_of(&expiry.position);
            let list = if expiry.is_over() { &mut self.errors } else { &mut self.warnings };
            push_unique(list, file.error_message(&expiry_warning(expiry)));
        }
    }

    /// Returns the text of `file` if it is readable and has the right kind of content. Otherwise
    /// records the problem, and returns `None`.
    fn read_or_record_problem(&mut self, file: &NamedFile) -> Option<String> {
        match file.text().map(|text| (file.content_fault(&text), text)) {
            Ok((None, text)) => return Some(text),
            Ok((Some(fault), _)) | Err(ReadError::Wrong(fault)) => {
                push_unique(&mut self.errors, fault);
            }
            Err(ReadError::Closed(ErrorKind::NotFound, _)) => {
                push_unique(&mut self.absent, file.path.clone());
            }
            Err(ReadError::Closed(ErrorKind::PermissionDenied, _)) => {
                push_unique(&mut self.unreadable, file.path.clone());
            }
            Err(ReadError::Closed(_, why)) => push_unique(&mut self.warnings, why),
        }
        None
    }
}

/// Returns the nodes whose certificates should be checked on this machine.
///
/// If all nodes are configured with the same certificate path, as in containers, the local file
/// belongs only to the nodes that the certificate names. If it names no node, the first node is
/// returned, so that the check reports the mismatch.
fn certificate_owners(config: &Config) -> Vec<&NodeConfig> {
    let all = config.nodes.iter();
    let path = &config.tls.certificate_file;
    if path.is_empty() || path.contains("{name}") || path.contains("{machine}") {
        return all.collect();
    }
    let names = alternative_names(&NamedFile::new("", path, None).text().unwrap_or_default());
    let has = |name: &str| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let is_named =
        |node: &&NodeConfig| has(&node.name) || config.knows_machines_by_host() && has(&node.host);
    let owners: Vec<&NodeConfig> = all.clone().filter(is_named).collect();
    if owners.is_empty() { all.take(1).collect() } else { owners }
}

fn push_unique(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

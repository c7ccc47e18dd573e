//! Reads the files of tokens, keys and certificates, and explains their errors.

use std::fs;
use std::io;
use std::sync::Arc;

use paxosd_config::{Config, Encoding, NodeConfig};
use paxosd_http::access::{NodeKeys, SecretsError, Tokens, UnlistedPermissions, Users};
use paxosd_http::tls::pem::{Content, chain_fault, is_key_of, issuer_fault};
use paxosd_http::tls::{
    AllowedPeers, Expiry, ListedNode, NODE_MARK, Pem, Position, TlsError, is_not_valid_yet,
};
use paxosd_http::{Certificates, Guard, TlsMode};

use super::{Credentials, callers};
use crate::{own_alias, own_host};

/// A file, and the setting or variable that names it.
#[derive(Debug, Clone)]
pub struct NamedFile {
    /// The name of the setting or variable that gives the path, for error messages.
    setting: &'static str,
    pub(super) path: String,
    /// What the file must contain, if it is a TLS file.
    expected_content: Option<Content>,
}

/// Why a file cannot be read as text. The message names the setting and the file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be opened here. It may be readable on another machine, or by another user.
    #[error("{1}")]
    Closed(io::ErrorKind, String),
    /// No machine or user could use the file, because it is a directory or does not contain text.
    #[error("{0}")]
    Wrong(String),
}

/// The files of a node that uses TLS.
pub(super) struct TlsFiles {
    /// The certificates of the CAs that certify nodes.
    pub(super) authorities: NamedFile,
    /// The certificates of the CAs that certify callers, if those are configured separately.
    pub(super) client_authorities: Option<NamedFile>,
    /// The node's certificate, followed by its intermediate certificates.
    pub(super) chain: NamedFile,
    /// The node's private key.
    pub(super) key: NamedFile,
}

impl NamedFile {
    /// Describes the file at `path`. Error messages begin with `setting`, unless that is empty.
    #[must_use]
    pub fn new(setting: &'static str, path: &str, content: Option<Content>) -> Self {
        Self { setting, path: path.to_owned(), expected_content: content }
    }

    /// Reads the file as text. Like the configuration file, it may use one of Windows's encodings.
    ///
    /// # Errors
    /// When the file cannot be read, or is not a text.
    pub fn text(&self) -> Result<String, ReadError> {
        let bytes = fs::read(&self.path).map_err(|error| {
            let kind = error.kind();
            let path = &self.path;
            if kind == io::ErrorKind::IsADirectory {
                return ReadError::Wrong(self.error_message("it is a directory; name a file"));
            }
            let why = match fs::read_link(path) {
                Ok(target) if kind == io::ErrorKind::NotFound => format!(
                    "it is a link to {}, which is missing; copy that file instead of the link",
                    target.display()
                ),
                Ok(_) | Err(_) => error.to_string(),
            };
            ReadError::Closed(
                kind,
                self.prefixed_with_setting(&format!("cannot read {path}: {why}")),
            )
        })?;
        if let Some(why) =
            self.expected_content.and_then(|content| content.binary_fault(&self.path, &bytes))
        {
            return Err(ReadError::Wrong(self.error_message(&why)));
        }
        let encoding =
            Encoding::marked(&bytes).map_or(Encoding::guessed(&bytes), |(marked, _)| marked);
        let text = encoding.decode(&bytes).map_err(|error| {
            let why = format!("{error}; name the right file, or save this one as UTF-8");
            ReadError::Wrong(self.error_message(&why))
        })?;
        // A file that was concatenated from several files can have byte order marks in the middle
        // too.
        Ok(text.replace('\u{feff}', ""))
    }

    /// Like [`Self::text`], but replaces the bytes that are not valid UTF-8.
    pub(super) fn lossy_text(&self) -> Option<String> {
        self.text().ok().or_else(|| Some(String::from_utf8_lossy_owned(fs::read(&self.path).ok()?)))
    }

    /// Returns an error message if `text` is not the kind of content that this file must have.
    #[must_use]
    pub fn content_fault(&self, text: &str) -> Option<String> {
        Some(self.error_message(&self.expected_content?.fault(&self.path, text)?))
    }

    /// Formats an error message that names the setting and the file, and gives the reason `why`.
    pub(super) fn error_message(&self, why: &str) -> String {
        self.prefixed_with_setting(&format!("{}: {why}", self.path))
    }

    fn prefixed_with_setting(&self, text: &str) -> String {
        if self.setting.is_empty() { text.to_owned() } else { format!("{}: {text}", self.setting) }
    }

    /// The token file, if `config` names one.
    pub(super) fn tokens(config: &Config) -> Option<Self> {
        let path = &config.api.tokens_file;
        (!path.is_empty()).then(|| Self::new("api.tokens_file", path, None))
    }

    /// The file with the secret keys by which nodes authenticate each other, if `config` names one.
    #[must_use]
    pub fn node_keys(config: &Config) -> Option<Self> {
        let path = &config.api.node_key_file;
        (!path.is_empty()).then(|| Self::new("api.node_key_file", path, None))
    }

    fn read_and_parse<T>(&self, parse: fn(&str) -> Result<T, SecretsError>) -> Result<T, String> {
        parse(&self.text()?).map_err(|error| self.error_message(&error.to_string()))
    }
}

impl From<ReadError> for String {
    fn from(error: ReadError) -> Self {
        error.to_string()
    }
}

impl TlsFiles {
    /// The files of the node `name`, if `config` has TLS.
    pub(super) fn of(config: &Config, name: &str) -> Option<Self> {
        let tls = &config.tls;
        let machine = config.machine_of(name).map_or(name, |machine| &machine.name);
        let file = |setting, path: &str, content| {
            let path = path.replace("{name}", name).replace("{machine}", machine);
            NamedFile::new(setting, &path, Some(content))
        };
        (!tls.ca_file.is_empty()).then(|| Self {
            authorities: file("tls.ca_file", &tls.ca_file, Content::Certificates),
            client_authorities: (!tls.client_ca_file.is_empty())
                .then(|| file("tls.client_ca_file", &tls.client_ca_file, Content::Certificates)),
            chain: file("tls.certificate_file", &tls.certificate_file, Content::Certificates),
            key: file("tls.key_file", &tls.key_file, Content::Key),
        })
    }

    /// Reads the files. The certificate, the key and the callers' CA are read only if `is_node`,
    /// because a command that only calls nodes needs none of them.
    pub(super) fn read_pem(&self, config: &Config, is_node: bool) -> Result<Pem, String> {
        let own = if is_node { Some((self.chain.text()?, self.key.text()?)) } else { None };
        let mode = match config.tls.mode {
            paxosd_config::TlsMode::Optional => TlsMode::Optional,
            paxosd_config::TlsMode::Required => TlsMode::Required,
        };
        let client_authorities = self.client_authorities.as_ref().filter(|_| is_node);
        let client_authorities = client_authorities.map(NamedFile::text).transpose()?;
        Ok(Pem { mode, authorities: self.authorities.text()?, client_authorities, own })
    }

    /// Returns the `new` certificates, unless they fail a check that those `in_use` pass. Callers
    /// expect the names `hosts`.
    pub(super) fn check_replacement(
        &self,
        in_use: Option<&Certificates>,
        new: Certificates,
        hosts: &[String],
    ) -> Result<Option<Arc<Certificates>>, String> {
        let old_faults = in_use.map_or_default(|in_use| self.faults(in_use, hosts));
        let mut pairs = self.faults(&new, hosts).into_iter().zip(old_faults);
        match pairs.find_map(|(new, old)| new.filter(|_| old.is_none())) {
            Some(fault) => Err(format!("{fault}, and the one in use is valid")),
            None => Ok(Some(Arc::new(new))),
        }
    }

    /// Returns the result of each check that a connection makes beyond the files' format: of the
    /// callers' CA, of the dates in the chain, and of each name in `hosts`.
    fn faults(&self, certificates: &Certificates, hosts: &[String]) -> Vec<Option<String>> {
        let Pem { own, authorities, .. } = certificates.pem();
        let chain = own.as_ref().map_or("", |(chain, _)| chain);
        let callers_ca =
            self.client_authorities.as_ref().filter(|_| certificates.lacks_valid_ca_of_callers());
        let dates = match Expiry::of(chain, authorities).filter(Expiry::is_over) {
            Some(Expiry { position, .. }) => {
                Some(self.file_of(&position).error_message(&format!("the {position} has expired")))
            }
            None => is_not_valid_yet(chain)
                .then(|| self.chain.error_message("the certificate is not valid yet")),
        };
        let names = hosts.iter().map(|host| {
            let why = format!("the certificate is not valid for {host}");
            (!certificates.own()?.is_valid_for(host)).then(|| self.chain.error_message(&why))
        });
        let callers_ca = callers_ca.map(|file| file.error_message("no CA in it is valid now"));
        [callers_ca, dates].into_iter().chain(names).collect()
    }

    /// Returns the file that has the certificate at `position`.
    pub(super) const fn file_of(&self, position: &Position) -> &NamedFile {
        if matches!(position, Position::Ca(_)) { &self.authorities } else { &self.chain }
    }

    /// Turns `error`, with which the TLS library rejected `pem`, into a message that names the
    /// faulty file and the cause.
    pub(super) fn explain_tls_error(&self, pem: &Pem, error: &TlsError) -> String {
        if let Some(fault) = self.authorities.content_fault(&pem.authorities) {
            return fault;
        }
        if let Some((file, text)) =
            self.client_authorities.as_ref().zip(pem.client_authorities.as_ref())
            && let Some(fault) = file.content_fault(text)
        {
            return fault;
        }
        let Some((chain, key)) = &pem.own else {
            return self.authorities.error_message(&error.to_string());
        };
        let fault = self.chain.content_fault(chain).or_else(|| self.key.content_fault(key));
        let fault =
            fault.or_else(|| Some(self.chain.error_message(&chain_fault(chain, Some(key))?)));
        let path = &self.chain.path;
        match (fault, issuer_fault(chain, &pem.authorities)) {
            (Some(fault), _) => fault,
            (None, _) if !is_key_of(key, chain) => key_mismatch_error(&self.key, &self.chain),
            (None, Some(why)) => format!("tls: {error}: {why} (the certificate is in {path})"),
            (None, None) => format!("tls: {error} (the certificate is in {path})"),
        }
    }
}

/// Reads the credential files that `config` names.
///
/// `node` is the node that will use them, or `None` for a process that only calls nodes and so
/// needs no certificate of its own.
///
/// # Errors
/// When a file cannot be read, or is invalid. The message names the setting and the file.
pub fn read(config: &Config, node: Option<&NodeConfig>) -> Result<Credentials, String> {
    read_reusing_certificates(config, node, [None, None])
}

/// Returns whether `config` names any file that [`read_reusing_certificates`] reads for `node`.
pub(super) fn names_credential_files(config: &Config, node: &NodeConfig) -> bool {
    callers::tls_files(config, node).is_some()
        || TlsFiles::of(config, &node.name).is_some()
        || NamedFile::tokens(config).is_some()
        || NamedFile::node_keys(config).is_some()
}

/// Like [`read`], but reuses certificates that are already validated if their files have not
/// changed. `known` are those of the node's own port, and `known_to_callers` those of a separate
/// port for callers.
pub(super) fn read_reusing_certificates(
    config: &Config,
    node: Option<&NodeConfig>,
    [known, known_to_callers]: [Option<Arc<Certificates>>; 2],
) -> Result<Credentials, String> {
    let callers =
        node.map_or(Ok(None), |node| callers::read_certificates(config, node, known_to_callers))?;
    let certificates = read_node_certificates(config, node, known)?;
    let must_encrypt = |certificates: &Arc<Certificates>| {
        certificates.mode() == TlsMode::Required && node.is_some()
    };
    let machines = config.machines.iter().filter(|_| config.knows_machines_by_host());
    let guard = Guard {
        tokens: NamedFile::tokens(config)
            .map(|file| file.read_and_parse(Tokens::parse))
            .transpose()?,
        keys: NamedFile::node_keys(config)
            .map(|file| file.read_and_parse(NodeKeys::parse))
            .transpose()?,
        keys_need_address_proof: config.has_derived_node_key(),
        needs_tls: certificates.as_ref().is_some_and(must_encrypt),
        needs_certificate: !config.tls.client_ca_file.is_empty(),
        issuers: certificates.as_ref().and_then(|certificates| certificates.issuers().cloned()),
        nodes: config.nodes.iter().map(|node| certificate_names_of(config, node)).collect(),
        hosts: machines.map(|machine| machine.host.clone()).collect(),
        peers: allowed_peers(config),
        users: config.api.users.then(Users::default),
        unlisted: if config.machines.is_empty() {
            UnlistedPermissions::All
        } else {
            UnlistedPermissions::Nothing
        },
    };
    Ok(Credentials { guard, certificates, callers })
}

/// Returns the CA certificates that a process needs to call nodes, or `None` if `config` has no
/// TLS.
///
/// # Errors
/// When the CA file cannot be read, or has a mistake.
pub fn certificates(config: &Config) -> Result<Option<Arc<Certificates>>, String> {
    read_node_certificates(config, None, None)
}

/// Reads the CA certificates in `file`, for a process that only calls nodes.
///
/// # Errors
/// When the file cannot be read, or has a mistake.
pub fn authorities(mode: TlsMode, file: &str) -> Result<Arc<Certificates>, String> {
    let file = NamedFile::new("", file, Some(Content::Certificates));
    let text = file.text()?;
    let read = Certificates::read(Pem {
        mode,
        authorities: text.clone(),
        client_authorities: None,
        own: None,
    });
    read.map(Arc::new).map_err(|error| {
        file.content_fault(&text).unwrap_or_else(|| file.error_message(&error.to_string()))
    })
}

/// Combines the CAs of `trusted` with the client certificate in `chain` and its `key`, for a caller
/// that authenticates with a certificate.
///
/// # Errors
/// When a file cannot be read, or has a mistake.
pub fn showing(
    trusted: &Certificates,
    chain: &NamedFile,
    key: &NamedFile,
) -> Result<Arc<Certificates>, String> {
    let chain_text = chain.text()?;
    let key_text = key.text()?;
    if let Some(fault) = chain.content_fault(&chain_text).or_else(|| key.content_fault(&key_text)) {
        return Err(fault);
    }
    if !is_key_of(&key_text, &chain_text) {
        return Err(key_mismatch_error(key, chain));
    }
    let pem = Pem { own: Some((chain_text, key_text)), ..trusted.pem().clone() };
    Certificates::read(pem).map(Arc::new).map_err(|error| chain.error_message(&error.to_string()))
}

/// Formats the error message for a `key` that does not belong to the certificate in `chain`.
fn key_mismatch_error(key: &NamedFile, chain: &NamedFile) -> String {
    key.error_message(&format!(
        "the key does not belong to the certificate in {}; copy the two files that were made \
         together",
        chain.path
    ))
}

/// Returns the common names and host names that `config` allows in the certificates of other nodes.
fn allowed_peers(Config { tls, .. }: &Config) -> AllowedPeers {
    AllowedPeers {
        common_names: tls.peer_common_names.clone(),
        hostnames: tls.peer_hostnames.clone(),
    }
}

/// Returns the names that the certificate of `node` must contain; see [`parse_and_check`].
fn certificate_names_of(config: &Config, node: &NodeConfig) -> ListedNode {
    ListedNode {
        name: node.name.clone(),
        hosts: [node.host.clone(), self_call_host_name(config, node)],
    }
}

/// The name that `node` expects in its certificate when it calls itself.
fn self_call_host_name(config: &Config, node: &NodeConfig) -> String {
    own_alias(config, node).map_or_else(|| own_host(config.listen_host(node)), |(_, host)| host)
}

/// Reads and validates the certificates of `node`, or returns `None` if `config` has no TLS.
/// Returns `known` if the files have not changed.
pub(super) fn read_node_certificates(
    config: &Config,
    node: Option<&NodeConfig>,
    known: Option<Arc<Certificates>>,
) -> Result<Option<Arc<Certificates>>, String> {
    let Some(files) = TlsFiles::of(config, node.map_or("", |node| &node.name)) else {
        return Ok(None);
    };
    let pem = files.read_pem(config, node.is_some())?;
    if known.as_ref().is_some_and(|known| *known.pem() == pem) {
        return Ok(known);
    }
    let certificates = parse_and_check(config, node, pem.clone())
        .map_err(|error| files.explain_tls_error(&pem, &error))?;
    let hosts = node.filter(|_| !config.callers.separate).map(|it| advertised_hosts(config, it));
    files.check_replacement(known.as_deref(), certificates, &hosts.unwrap_or_default())
}

/// Returns the hosts of the URLs that the machine of `node` advertises to callers.
pub(super) fn advertised_hosts(config: &Config, node: &NodeConfig) -> Vec<String> {
    let urls = config.machine_of(&node.name).map_or_default(|it| config.client_urls(it));
    urls.into_iter().map(|url| url.host).collect()
}

/// Parses `pem`, and checks that its certificate is valid for `node`.
///
/// - Normally, the certificate must contain the node's name, the host at which other nodes call it,
///   and the name at which it calls itself.
/// - If the configuration does not list the node, its name is not required, but the certificate
///   must not belong to another node.
/// - If the configuration identifies machines by their hosts, and callers have their own CA or
///   their own port, the certificate needs only the host.
fn parse_and_check(
    config: &Config,
    node: Option<&NodeConfig>,
    pem: Pem,
) -> Result<Certificates, TlsError> {
    let certificates = Certificates::read_with(pem, &config.tls.cipher_suites)?;
    if let Some(own) = certificates.own().filter(|own| !allowed_peers(config).include(own)) {
        return Err(TlsError::Refused(format!(
            "does not fit tls.peer_common_names (--peer-cert-allowed-cn) or tls.peer_hostnames \
             (--peer-cert-allowed-hostname); its common name is `{}`",
            own.common_name().escape_debug()
        )));
    }
    if let Some(node) = node {
        // Prefer the current configuration's entry, because the node's host may have changed since
        // it started.
        let listed = config.node(node.id);
        let node = listed.unwrap_or(node);
        let are_callers_separate =
            || config.callers.separate || !is_issued_by_callers_ca(&certificates);
        if listed.is_some() && config.knows_machines_by_host() && are_callers_separate() {
            certificates.check_own(&[&node.host])?;
            if !certificates.own().is_some_and(|own| own.is_of(&node.host)) {
                return Err(TlsError::Refused(format!(
                    "must name {} without a wildcard",
                    node.host
                )));
            }
            return Ok(certificates);
        }
        let reached_at = self_call_host_name(config, node);
        let names = listed.map(|node| &*node.name).into_iter();
        let names: Vec<&str> = names.chain([&*node.host, &*reached_at]).collect();
        certificates.check_own(&names)?;
        let owns_certificate = |other: &&NodeConfig| {
            certificates.own().is_some_and(|certificate| certificate.is_of(&other.name))
        };
        if listed.is_none()
            && let Some(other) = config.nodes.iter().find(owns_certificate)
        {
            return Err(TlsError::Refused(format!("is that of {}", other.name)));
        }
        if listed.is_none() && !certificates.own().is_some_and(|own| own.has_names_of_a_node(&[])) {
            return Err(TlsError::Refused(format!(
                "needs localhost, 127.0.0.1, and either a name such as {}9 or the name \
                 {NODE_MARK}, because the node is not listed",
                node.role
            )));
        }
    }
    Ok(certificates)
}

/// Returns whether the callers' CA has issued the node's own certificate. Also `true` if either is
/// missing.
fn is_issued_by_callers_ca(certificates: &Certificates) -> bool {
    certificates.issuers().zip(certificates.own()).is_none_or(|(ca, own)| ca.issued(own))
}

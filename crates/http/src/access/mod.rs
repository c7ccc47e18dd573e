//! Authentication and authorization: who may call a node, and what each caller may do.
//!
//! A caller presents a token, which is a long random string, or a client certificate. A node
//! presents the key that all nodes share, or a node certificate. Callers are defined in two places:
//! the token file, which `tokens` parses, and the user table in the replicated log, of which
//! `users` holds a copy.
//!
//! `guard` decides about each request. It extracts the `credentials`, finds out whom they
//! identify, and checks that caller's permissions (`admission`). `cross_site` protects against
//! cross-site request forgery. `proofs` identifies nodes that have no key and no certificate.

mod admission;
mod credentials;
mod cross_site;
mod denial;
mod guard;
mod proofs;
#[cfg(test)]
mod tests;
mod tokens;
mod users;

use std::fmt;
use std::sync::Arc;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use parking_lot::RwLock;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

pub use self::admission::{Admission, out_of_scope};
pub use self::credentials::SeparatePort;
pub use self::cross_site::{ListedWebsite, website_name};
pub use self::denial::Denial;
pub use self::denial::user_hashes_forbidden_error;
pub use self::guard::{Guard, UnlistedPermissions};
pub use self::proofs::{Evidence, NodeClaim, Proof, Proofs, Prover, VerifiedClaim};
pub use self::tokens::{Entry, Tokens, is_name};
pub use self::users::Users;
pub use self::users::{LOGIN_PREFIX, permissions_of};
use crate::address::Address;

// The former names, under which these types were released.

/// The request header with which a node declares that it checks its callers against the user table.
/// CLI commands send it too. After `auth enable`, learners return no values to a node that omits
/// this header.
pub const CHECKS_USERS: HeaderName = HeaderName::from_static("paxos-checks-users");

/// The request header with which a client node declares that it tells a learner when to leave the
/// addresses of callers out of a forwarded read. An older client node does not, so it gets none.
pub const GUARDS_ADDRESSES: HeaderName = HeaderName::from_static("paxos-guards-addresses");

/// The minimum length of the shared key with which nodes authenticate each other. A shorter key
/// could be guessed.
const NODE_KEY_CHARS_MIN: usize = 32;

/// An example line of the token file, for error messages.
const EXAMPLE_ENTRY: &str = "`- {name: NAME, sha256: HASH, may: [read]}`";

/// A permission that a caller can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// May read values, and the state of the nodes.
    Read,
    /// May write values.
    Write,
    /// May change the cluster itself.
    Administer,
    /// May take backups and snapshots.
    Backup,
    /// May read metrics.
    Monitor,
}

impl Permission {
    /// Returns the name of this permission in the token file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
            Self::Backup => "backup",
            Self::Monitor => "monitor",
        }
    }
}

/// The requirement that a caller must meet to use a route. Every route declares one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// No requirement. This is for health probes, whose responses must not contain stored values.
    Nothing,
    /// The caller needs no permission, but must use TLS if the node requires it.
    Encryption,
    /// The caller must have one of these permissions, without a restriction to key prefixes.
    OneOf(&'static [Permission]),
    /// The caller must have all of these permissions, without a restriction to key prefixes.
    AllOf(&'static [Permission]),
    /// Like the wrapped requirement, but callers that are restricted to key prefixes are admitted
    /// too. The handler must check the keys against [`Admission::scope`].
    OnKeys(&'static Needs),
    /// The caller must be a node of the cluster. A node may make all other calls too.
    Node,
}

impl Needs {
    /// Returns whether the route can be used without authentication.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Nothing | Self::Encryption)
    }
}

/// The authenticated sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// An anonymous caller: the route or the node requires no authentication.
    Anybody,
    /// Another node.
    Node,
    /// The owner of the token or certificate with this name.
    Named(Arc<str>),
}

/// The SHA-256 hash of a token or key.
type Hash = [u8; 32];

/// Returns the SHA-256 hash that is stored in place of a token or key.
#[must_use]
pub fn hash(secret: &[u8]) -> Hash {
    Sha256::digest(secret).into()
}

/// Why a file with tokens or keys cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretsError {
    /// The file is not valid YAML, or an entry has wrong fields.
    #[error("{0}; each line must look like {EXAMPLE_ENTRY}")]
    Yaml(String),
    /// The file is not a list of entries.
    #[error(
        "this is not a list of tokens: each line must look like {EXAMPLE_ENTRY}; a token itself \
         does not belong here, and `paxosd token NAME --may read --file FILE` adds its hash"
    )]
    NoList,
    /// The node key file is really a token file or a PEM file.
    #[error("this is a file {0}, not the key of the nodes; `paxosd token` prints a new key")]
    OtherFile(&'static str),
    /// Two tokens have the same name.
    #[error("there are two tokens called `{0}`; give each a name of its own")]
    Twice(String),
    /// A caller's name is empty, too long, or has characters that are not allowed.
    #[error("`{0}` is not the name of a token; write 1 to 63 letters, digits and any of `-_.@`")]
    Name(String),
    /// The `sha256` of the entry with this name is malformed.
    #[error(
        "the sha256 of `{0}` does not have 64 hex digits; remove the line, and add a new one with \
         `paxosd token NAME --may read --file FILE`"
    )]
    Hash(String),
    /// The entry with this name has no permissions.
    #[error("`{0}` may do nothing; write `may: [read]`, or remove it")]
    Useless(String),
    /// The fields of the entry with this name are inconsistent.
    #[error("`{0}` {1}")]
    Entry(String, &'static str),
    /// The node key file is empty.
    #[error("there is no key; `paxosd token` prints a new one")]
    NoKey,
    /// The key on this line is too short, or is not valid in a header.
    #[error(
        "line {0} is not a key; write at least {NODE_KEY_CHARS_MIN} letters and digits, as \
         `paxosd token` prints them"
    )]
    Key(usize),
}

/// The shared keys with which nodes authenticate each other. A node presents the first key and
/// accepts all of them, so that keys can be rotated one node at a time.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeKeys {
    /// The `Authorization` header with the first key.
    presented_key_header: HeaderValue,
    /// The hashes of all keys, in the order of the key file.
    accepted_key_hashes: Vec<Hash>,
}

impl fmt::Debug for NodeKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeKeys").field(&self.accepted_key_hashes.len()).finish()
    }
}

impl NodeKeys {
    /// Parses the content of a node key file, which has one key on each line.
    ///
    /// # Errors
    /// When there is no key, a key is too short, or the text is another kind of file.
    pub fn parse(text: &str) -> Result<Self, SecretsError> {
        if text.contains("-----BEGIN ") {
            return Err(SecretsError::OtherFile("for TLS"));
        }
        // Refuse a token file that was given as the key file. The token file is not secret, so its
        // lines must never be accepted as keys.
        if Tokens::parse(text).is_ok_and(|tokens| !tokens.is_empty()) {
            return Err(SecretsError::OtherFile("with tokens"));
        }
        let mut presented = None;
        let mut accepted = Vec::new();
        let lines = text.lines().map(str::trim).enumerate();
        for (index, key) in lines.filter(|(_, line)| !line.is_empty()) {
            let header = bearer_header(key).filter(|_| key.len() >= NODE_KEY_CHARS_MIN);
            let header = header.ok_or(SecretsError::Key(index + 1))?;
            presented.get_or_insert(header);
            accepted.push(hash(key.as_bytes()));
        }
        let presented = presented.ok_or(SecretsError::NoKey)?;
        Ok(Self { presented_key_header: presented, accepted_key_hashes: accepted })
    }

    /// Returns a short checksum of each key's hash, starting with the key that this node presents.
    pub fn fingerprints(&self) -> impl Iterator<Item = u32> {
        self.accepted_key_hashes.iter().map(|hash| crc32c::crc32c(hash))
    }

    /// Returns whether one of the keys has this hash. The comparison takes constant time.
    fn accepts(&self, hash: &Hash) -> bool {
        self.accepted_key_hashes
            .iter()
            .fold(Choice::from(0), |found, key| found | key.ct_eq(hash))
            .into()
    }
}

/// Returns the `Authorization` header for `secret`, or `None` if the secret is not valid in a
/// header.
fn bearer_header(secret: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_bytes(format!("Bearer {secret}").as_bytes()).ok()?;
    header.set_sensitive(true);
    Some(header)
}

/// The credential that this process sends with its own requests: a token, a node key, or nothing.
/// Clones share the credential.
#[derive(Debug, Clone, Default)]
pub struct Bearer {
    /// The value of the `Authorization` header, or `None` to send no credential.
    authorization_header: Arc<RwLock<Option<HeaderValue>>>,
    /// Whether requests also carry the `CHECKS_USERS` header.
    sends_checks_users_header: bool,
    /// Makes the address proof that requests carry, if they carry one.
    prover: Option<Arc<Prover>>,
}

impl Bearer {
    /// Creates a credential from the token `secret`. Returns `None` if the token is not valid in a
    /// header.
    #[must_use]
    pub fn token(secret: &str) -> Option<Self> {
        let header = Arc::new(RwLock::new(Some(bearer_header(secret)?)));
        Some(Self { authorization_header: header, ..Self::default() })
    }

    /// Sets whether requests also carry the [`CHECKS_USERS`] header.
    #[must_use]
    pub fn checking_users(self, checks_users: bool) -> Self {
        Self { sends_checks_users_header: checks_users, ..self }
    }

    /// Makes requests also carry an address proof from `prover`.
    #[must_use]
    pub fn proving(self, prover: Prover) -> Self {
        Self { prover: Some(Arc::new(prover)), ..self }
    }

    /// Makes later requests authenticate with the first of the node `keys`, or with no credential
    /// if `keys` is `None`.
    pub fn set(&self, keys: Option<&NodeKeys>) {
        let header = keys.map(|keys| keys.presented_key_header.clone());
        *self.authorization_header.write() = header;
    }

    /// Adds the credential and the address proof to the headers of a request that is sent to `to`.
    pub fn write_for(&self, to: &Address, headers: &mut HeaderMap) {
        self.write(headers);
        if let Some(prover) = &self.prover {
            prover.write(to, headers);
        }
    }

    /// Adds the credential to the headers of a request.
    pub fn write(&self, headers: &mut HeaderMap) {
        if let Some(header) = &*self.authorization_header.read() {
            headers.insert(AUTHORIZATION, header.clone());
        }
        if self.sends_checks_users_header {
            headers.insert(CHECKS_USERS, HeaderValue::from_static("true"));
        }
    }
}

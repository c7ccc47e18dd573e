//! Who may call a node, and what each caller may do.
//!
//! Callers show a token, which is a long random text, or a certificate. Nodes show a key that all
//! of them have, or a node's certificate. `tokens` reads the file with the rights of the callers,
//! and `users` has those in the log. `guard` decides about each call: `proof` reads what its caller
//! shows, and `admission` says what that caller may do.

mod admission;
mod denial;
mod guard;
mod proof;
#[cfg(test)]
mod tests;
mod tokens;
mod users;
mod website;

use std::fmt;
use std::sync::Arc;

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use paxosd_core::types::locks::RwLock;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

pub use self::admission::{Admission, out_of_scope};
pub use self::denial::Denial;
#[doc(hidden)]
pub use self::denial::hashes_refused;
pub use self::guard::{Guard, UnlistedRights};
#[doc(hidden)]
pub use self::proof::SeparatePort;
pub use self::tokens::{Entry, Tokens, is_name};
pub use self::users::Users;
#[doc(hidden)]
pub use self::users::{LOGIN_PREFIX, rights_of};
#[doc(hidden)]
pub use self::website::ListedWebsite;

/// The header of a node that checks its callers against the table of users, and of the commands.
#[doc(hidden)]
pub const CHECKS_USERS: HeaderName = HeaderName::from_static("paxos-checks-users");

/// A shorter secret could be guessed.
const SECRET_CHARS_MIN: usize = 32;

/// A line of the token file, for messages.
const ENTRY: &str = "`- {name: NAME, sha256: HASH, may: [read]}`";

/// What a token allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// To read values, and the state of the nodes.
    Read,
    /// To write values.
    Write,
    /// To change the cluster itself.
    Administer,
    /// To take backups and snapshots.
    Backup,
    /// To read metrics.
    Monitor,
}

impl Right {
    /// The word in the token file.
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

/// What a caller needs for a call. Every route has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Nothing. This is for probes, and must not show values.
    Nothing,
    /// No rights, but TLS if the node requires it.
    Encryption,
    /// One of these rights, and no limit to prefixes.
    OneOf(&'static [Right]),
    /// All of these rights, and no limit to prefixes.
    AllOf(&'static [Right]),
    /// These rights, also with prefixes. The handler checks the keys against
    /// [`Admission::scope`].
    OnKeys(&'static Needs),
    /// To be a node of the cluster. A node may make all other calls too.
    Node,
}

impl Needs {
    /// Whether the caller need not say who it is.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Nothing | Self::Encryption)
    }
}

/// Who makes a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// Nobody asked for a name.
    Anybody,
    /// Another node.
    Node,
    /// The owner of the token or certificate with this name.
    Named(Arc<str>),
}

type Hash = [u8; 32];

/// What is kept in place of a token.
#[doc(hidden)]
#[must_use]
pub fn hash(secret: &[u8]) -> Hash {
    Sha256::digest(secret).into()
}

/// Why a file with tokens or keys cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretsError {
    /// It is not YAML, or an entry has wrong fields.
    #[error("{0}; each line must look like {ENTRY}")]
    Yaml(String),
    /// It is not a list of entries.
    #[error(
        "this is not a list of tokens: each line must look like {ENTRY}; a token itself does not \
         belong here, and `paxosd token NAME --may read --file FILE` adds its hash"
    )]
    NoList,
    /// The file of keys is one of tokens, or one for TLS.
    #[error("this is a file {0}, not the key of the nodes; `paxosd token` prints a new key")]
    OtherFile(&'static str),
    /// Two tokens have the same name.
    #[error("there are two tokens called `{0}`; give each a name of its own")]
    Twice(String),
    /// A name that cannot be shown in one line.
    #[error("`{0}` is not the name of a token; write 1 to 63 letters, digits and any of `-_.@`")]
    Name(String),
    /// A hash that is none.
    #[error(
        "the sha256 of `{0}` does not have 64 hex digits; remove the line, and add a new one with \
         `paxosd token NAME --may read --file FILE`"
    )]
    Hash(String),
    /// A token without rights.
    #[error("`{0}` may do nothing; write `may: [read]`, or remove it")]
    Useless(String),
    /// The fields of the entry with this name do not fit together.
    #[error("`{0}` {1}")]
    Entry(String, &'static str),
    /// There is no key.
    #[error("there is no key; `paxosd token` prints a new one")]
    NoKey,
    /// A key that could be guessed, or that no header can carry.
    #[error(
        "line {0} is not a key; write at least {SECRET_CHARS_MIN} letters and digits, as \
         `paxosd token` prints them"
    )]
    Key(usize),
}

/// The keys by which nodes know each other. A node shows the first, and accepts all, so that keys
/// can be replaced one node after the other.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeKeys {
    shown: HeaderValue,
    accepted: Vec<Hash>,
}

impl fmt::Debug for NodeKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeKeys").field(&self.accepted.len()).finish()
    }
}

impl NodeKeys {
    /// Reads the text of a file: one key on each line.
    ///
    /// # Errors
    /// When there is none, or one that could be guessed.
    pub fn parse(text: &str) -> Result<Self, SecretsError> {
        if text.contains("-----BEGIN ") {
            return Err(SecretsError::OtherFile("for TLS"));
        }
        // Everybody may read that file, so its lines must never count as keys.
        if Tokens::parse(text).is_ok_and(|tokens| !tokens.is_empty()) {
            return Err(SecretsError::OtherFile("with tokens"));
        }
        let (mut shown, mut accepted) = (None, Vec::new());
        let lines = text.lines().map(str::trim).enumerate();
        for (at, key) in lines.filter(|(_, line)| !line.is_empty()) {
            let header = authorization(key).filter(|_| key.len() >= SECRET_CHARS_MIN);
            let header = header.ok_or(SecretsError::Key(at + 1))?;
            shown.get_or_insert(header);
            accepted.push(hash(key.as_bytes()));
        }
        let shown = shown.ok_or(SecretsError::NoKey)?;
        Ok(Self { shown, accepted })
    }

    /// A few bits of each key's hash, first those of the key that the node shows.
    #[doc(hidden)]
    pub fn fingerprints(&self) -> impl Iterator<Item = u32> {
        self.accepted.iter().map(|hash| crc32c::crc32c(hash))
    }

    /// Whether one of the keys has this hash. The time that it takes does not depend on the hashes.
    fn accepts(&self, hash: &Hash) -> bool {
        self.accepted.iter().fold(Choice::from(0), |found, key| found | key.ct_eq(hash)).into()
    }
}

/// The header that shows `secret`, if a header can carry it.
fn authorization(secret: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::try_from(format!("Bearer {secret}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

/// What this process shows in its own calls: a token, a key, or nothing. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Bearer {
    header: Arc<RwLock<Option<HeaderValue>>>,
    checks_users: bool,
}

impl Bearer {
    /// Shows the token `secret`. `None` if it has characters that a token cannot have.
    #[must_use]
    pub fn token(secret: &str) -> Option<Self> {
        let header = Arc::new(RwLock::new(Some(authorization(secret)?)));
        Some(Self { header, checks_users: false })
    }

    /// Sets whether it also shows [`CHECKS_USERS`].
    #[doc(hidden)]
    #[must_use]
    pub fn checking_users(self, checks_users: bool) -> Self {
        Self { checks_users, ..self }
    }

    /// Shows the first of `keys` from now on, or nothing.
    pub fn set(&self, keys: Option<&NodeKeys>) {
        let header = keys.map(|keys| keys.shown.clone());
        *self.header.write() = header;
    }

    /// Adds the header to a call.
    pub fn write(&self, headers: &mut HeaderMap) {
        if let Some(header) = &*self.header.read() {
            headers.insert(AUTHORIZATION, header.clone());
        }
        if self.checks_users {
            headers.insert(CHECKS_USERS, HeaderValue::from_static("true"));
        }
    }
}

//! Who may call a node, and what each caller may do.
//!
//! Callers show a token: a long random text. The file of tokens has only hashes, one entry for each
//! caller:
//!
//! ```yaml
//! - {name: orders, sha256: 9f86d081…, may: [read, write]}
//! ```
//!
//! Nothing can be guessed from the hash of a random text, so a fast one is enough. A field that
//! this program does not know is an error: a later version may use it to limit a token, and the
//! token must not be worth more here.
//!
//! Nodes show a key that all of them have.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, ORIGIN};
use hyper::{Method, Request};
use serde::Deserialize;
use serde_yaml::Value;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

use super::problem::Problem;
use super::tls::{OpenedPlain, Secured};

/// A shorter secret could be guessed.
const SECRET_CHARS_MIN: usize = 32;

/// The longest name of a token.
const NAME_CHARS_MAX: usize = 63;

/// A line of the file of tokens, for messages.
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
}

impl Right {
    /// The word in the file of tokens.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
        }
    }
}

/// What a caller needs for a call. Every route has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Nothing. This is for probes, and must not show values.
    Nothing,
    /// One of these rights.
    OneOf(&'static [Right]),
    /// All of these rights.
    AllOf(&'static [Right]),
    /// To be a node of the cluster. A node may make all other calls too.
    Node,
}

/// Who makes a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// Nobody asked for a name.
    Anybody,
    /// Another node.
    Node,
    /// The owner of the token with this name.
    Named(Arc<str>),
}

type Hash = [u8; 32];

fn hash(secret: &[u8]) -> Hash {
    Sha256::digest(secret).into()
}

fn hex(hash: &Hash) -> String {
    let mut text = String::with_capacity(2 * hash.len());
    for byte in hash {
        write!(text, "{byte:02x}").expect("a string takes all that is written");
    }
    text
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: String,
    may: Vec<Right>,
}

#[derive(Clone, PartialEq, Eq)]
struct Token {
    name: Arc<str>,
    hash: Hash,
    may: BTreeSet<Right>,
}

/// The tokens of a file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tokens(Vec<Token>);

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|token| &token.name)).finish()
    }
}

impl Tokens {
    /// Reads the text of a file. An empty file has no tokens: then only nodes are let in.
    ///
    /// # Errors
    /// When any entry is wrong. Nothing is left out silently.
    pub fn parse(text: &str) -> Result<Self, SecretsError> {
        let entries: Option<Vec<Entry>> = serde_yaml::from_str(text).map_err(|error| {
            // The parser would quote the text, which may be a token or a key.
            let is_list =
                |it: &Value| it.as_sequence().is_some_and(|it| it.iter().all(Value::is_mapping));
            match serde_yaml::from_str(text) {
                Ok(document) if !is_list(&document) => SecretsError::NoList,
                Ok(_) | Err(_) => SecretsError::Yaml(error.to_string()),
            }
        })?;
        let mut names = BTreeSet::new();
        let tokens = entries.unwrap_or_default().into_iter().map(|entry| {
            let Entry { name, sha256, may } = entry;
            if !is_name(&name) {
                return Err(SecretsError::Name(name));
            }
            if !names.insert(name.clone()) {
                return Err(SecretsError::Twice(name));
            }
            let Some(hash) = from_hex(&sha256) else { return Err(SecretsError::Hash(name)) };
            if may.is_empty() {
                return Err(SecretsError::Useless(name));
            }
            Ok(Token { name: name.into(), hash, may: may.into_iter().collect() })
        });
        tokens.collect::<Result<_, _>>().map(Self)
    }

    /// The line of a file that stands for the token `secret`.
    #[must_use]
    pub fn line(name: &str, secret: &str, may: &[Right]) -> String {
        let may: Vec<&str> = may.iter().map(|right| right.as_str()).collect();
        let hash = hex(&hash(secret.as_bytes()));
        format!("- {{name: \"{name}\", sha256: \"{hash}\", may: [{}]}}\n", may.join(", "))
    }

    /// The token with this hash. The time that it takes does not depend on the hashes.
    fn find(&self, wanted: &Hash) -> Option<&Token> {
        let tokens = self.0.iter();
        tokens.fold(
            None,
            |found, token| if is_same(&token.hash, wanted) { Some(token) } else { found },
        )
    }
}

fn is_same(one: &Hash, other: &Hash) -> bool {
    one.ct_eq(other).into()
}

/// Whether `name` can be the name of a token.
fn is_name(name: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&name.len())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.@".contains(letter))
}

fn from_hex(text: &str) -> Option<Hash> {
    let mut hash = Hash::default();
    if text.len() != 2 * hash.len() || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(text.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(hash)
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
        if Tokens::parse(text).is_ok_and(|tokens| !tokens.0.is_empty()) {
            return Err(SecretsError::OtherFile("of tokens"));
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
}

/// The header that shows `secret`, if a header can carry it.
fn authorization(secret: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::try_from(format!("Bearer {secret}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

/// What this process shows in its own calls: a token, a key, or nothing. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Bearer(Arc<RwLock<Option<HeaderValue>>>);

impl Bearer {
    /// Shows the token `secret`. `None` if it has characters that a token cannot have.
    #[must_use]
    pub fn token(secret: &str) -> Option<Self> {
        authorization(secret).map(|header| Self(Arc::new(RwLock::new(Some(header)))))
    }

    /// Shows the first of `keys` from now on, or nothing.
    pub fn set(&self, keys: Option<&NodeKeys>) {
        let header = keys.map(|keys| keys.shown.clone());
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = header;
    }

    /// Adds the header to a call.
    pub fn write(&self, headers: &mut HeaderMap) {
        if let Some(header) = &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            headers.insert(AUTHORIZATION, header.clone());
        }
    }
}

/// Decides about each call. Without tokens, everybody may do everything. Who shows the certificate
/// of a node is a node. A certificate for clients alone gives no rights.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The tokens of callers, if they need any.
    pub tokens: Option<Tokens>,
    /// The keys of the other nodes.
    pub keys: Option<NodeKeys>,
    /// Whether callers must encrypt.
    pub needs_tls: bool,
}

impl Guard {
    /// Whether callers need a token.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.tokens.is_some()
    }

    /// Who makes `request`, if the caller may do what `needs` stands for.
    ///
    /// # Errors
    /// 401 if the caller shows no valid token, 403 if the token does not allow this, or if the call
    /// must be encrypted.
    pub fn admit<B>(&self, needs: Needs, request: &Request<B>) -> Result<Caller, Problem> {
        if needs == Needs::Nothing {
            return Ok(Caller::Anybody);
        }
        let secured = request.extensions().get::<Secured>();
        let is_late = request.extensions().get::<OpenedPlain>().is_some() && needs != Needs::Node;
        if self.needs_tls && secured.is_none() && !is_late {
            return Err(Problem::forbidden("TLS required")
                .detail("this node takes encrypted calls only")
                .hint("write https:// in front of its address"));
        }
        let certificate = secured.and_then(|secured| secured.certificate.as_ref());
        if certificate.is_some_and(|certificate| certificate.is_of_a_node()) {
            return Ok(Caller::Node);
        }
        if self.needs_tls && needs == Needs::Node {
            return Err(Problem::forbidden("Certificate required")
                .detail("only nodes make this call, and they show their certificate"));
        }
        let Some(tokens) = &self.tokens else { return Ok(Caller::Anybody) };
        let headers = request.headers();
        let Some(shown) = Shown::read(headers) else {
            return Err(Problem::unauthorized("Token required")
                .detail("this call needs a token, and the request has none"));
        };
        let hash = hash(&shown.secret);
        let is_key = |keys: &NodeKeys| {
            bool::from(
                keys.accepted.iter().fold(Choice::from(0), |found, key| found | key.ct_eq(&hash)),
            )
        };
        // Both are looked through in any case.
        let (is_node, token) = (self.keys.as_ref().is_some_and(is_key), tokens.find(&hash));
        if is_node {
            return Ok(Caller::Node);
        }
        let token = token.ok_or_else(|| {
            Problem::unauthorized("Unknown token")
                .detail("no token of this cluster is like this one")
        })?;
        if shown.is_by_browser && is_from_elsewhere(request.method(), headers) {
            return Err(Problem::forbidden("Another website")
                .detail("a page of another website sent this request"));
        }
        let Token { name, may, .. } = token;
        match needs {
            Needs::OneOf(rights) if rights.iter().any(|right| may.contains(right)) => {
                Ok(Caller::Named(name.clone()))
            }
            Needs::AllOf(rights) if rights.iter().all(|right| may.contains(right)) => {
                Ok(Caller::Named(name.clone()))
            }
            Needs::OneOf(rights) | Needs::AllOf(rights) => {
                let words = |rights: &mut dyn Iterator<Item = &Right>, and: &str| {
                    rights.map(|right| right.as_str()).collect::<Vec<_>>().join(and)
                };
                Err(Problem::forbidden("Not allowed").detail(format!(
                    "the token `{name}` may {}; this call needs a token that may {}",
                    words(&mut may.iter(), " and "),
                    words(
                        &mut rights.iter(),
                        if matches!(needs, Needs::AllOf(_)) { " and " } else { " or " }
                    )
                )))
            }
            Needs::Node | Needs::Nothing => Err(Problem::forbidden("Not allowed")
                .detail(format!("`{name}` is no node; only nodes make this call"))),
        }
    }
}

/// What a caller shows.
struct Shown {
    secret: Vec<u8>,
    /// A browser asks a person for a name and password, and then sends them by itself: also when a
    /// page of another website makes it call here.
    is_by_browser: bool,
}

impl Shown {
    /// Reads `Authorization: Bearer TOKEN`, or `Basic` with the token as the password.
    fn read(headers: &HeaderMap) -> Option<Self> {
        let text = headers.get(AUTHORIZATION)?.to_str().ok()?;
        let (scheme, rest) = text.split_once(' ')?;
        let rest = rest.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self { secret: rest.into(), is_by_browser: false });
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let pair = STANDARD.decode(rest).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(Self { secret: pair.get(colon + 1..)?.to_vec(), is_by_browser: true })
    }
}

/// Whether a page of another website makes a browser send a request that changes something. Then
/// the browser says where the page is from.
fn is_from_elsewhere(method: &Method, headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let Some(origin) = text(ORIGIN) else { return false };
    let site = origin.split_once("://").map_or(origin, |(_, site)| site);
    !matches!(*method, Method::GET | Method::HEAD) && text(HOST) != Some(site)
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: Needs = Needs::OneOf(&[Right::Read]);
    const WRITE: Needs = Needs::OneOf(&[Right::Write]);
    const KEY: &str = "0123456789abcdef0123456789abcdef";

    fn guard() -> Guard {
        let text = Tokens::line("orders", "secret-1", &[Right::Read, Right::Write])
            + &Tokens::line("backup@b.example", "secret-2", &[Right::Read]);
        let tokens = Tokens::parse(&text).unwrap();
        Guard { tokens: Some(tokens), keys: Some(NodeKeys::parse(KEY).unwrap()), needs_tls: false }
    }

    fn request(authorization: &str) -> Request<()> {
        let request = Request::post("/").header(HOST, "a:1");
        match authorization {
            "" => request.body(()).unwrap(),
            shown => request.header(AUTHORIZATION, shown).body(()).unwrap(),
        }
    }

    fn status(needs: Needs, authorization: &str) -> u16 {
        let admitted = guard().admit(needs, &request(authorization));
        admitted.map_or_else(|problem| problem.status().as_u16(), |_| 200)
    }

    #[test]
    fn a_token_allows_what_its_entry_says_and_nothing_else() {
        for (needs, shown, expected) in [
            (READ, "Bearer secret-1", 200),
            (WRITE, "bearer  secret-1 ", 200),
            (READ, "Bearer secret-2", 200),
            (WRITE, "Bearer secret-2", 403),
            (Needs::OneOf(&[Right::Administer]), "Bearer secret-1", 403),
            (Needs::OneOf(&[Right::Read, Right::Administer]), "Bearer secret-1", 200),
            (Needs::Node, "Bearer secret-1", 403),
            (READ, "", 401),
            (READ, "Bearer secret-3", 401),
            (READ, "Bearer ", 401),
            (READ, "secret-1", 401),
            (READ, "Digest secret-1", 401),
            (Needs::Nothing, "", 200),
            (Needs::Nothing, "Bearer secret-3", 200),
        ] {
            assert_eq!(status(needs, shown), expected, "{needs:?} {shown}");
        }
        let refused = guard().admit(WRITE, &request("Bearer secret-2")).unwrap_err();
        let detail =
            "the token `backup@b.example` may read; this call needs a token that may write";
        assert!(String::from_utf8_lossy(&refused.to_json()).contains(detail));
    }

    #[test]
    fn nodes_may_do_everything_with_any_of_their_keys() {
        let newer = "f".repeat(64);
        let mut guard = guard();
        guard.keys = Some(NodeKeys::parse(&format!("{newer}\n\n  {KEY}\r\n")).unwrap());
        for key in [KEY, &newer] {
            for needs in [READ, WRITE, Needs::Node] {
                let caller = guard.admit(needs, &request(&format!("Bearer {key}")));
                assert_eq!(caller.unwrap(), Caller::Node);
            }
        }
        let bearer = Bearer::default();
        bearer.set(guard.keys.as_ref());
        let mut headers = HeaderMap::new();
        bearer.write(&mut headers);
        assert_eq!(headers[AUTHORIZATION], format!("Bearer {newer}"));
        assert!(!format!("{bearer:?} {headers:?} {guard:?}").contains(&newer));
    }

    #[test]
    fn without_tokens_everybody_may_do_everything() {
        for needs in [Needs::Nothing, READ, WRITE, Needs::Node] {
            let caller = Guard::default().admit(needs, &request("Bearer x"));
            assert_eq!(caller.unwrap(), Caller::Anybody);
        }
        // An empty file lets nobody in.
        let tokens = Some(Tokens::parse("# none\n").unwrap());
        let guard = Guard { tokens, ..Guard::default() };
        assert_eq!(guard.admit(READ, &request("Bearer secret-1")).unwrap_err().status(), 401);
    }

    #[test]
    fn a_browser_shows_the_token_as_a_password_and_only_for_pages_of_this_node() {
        let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
        assert_eq!(status(WRITE, &basic("anybody:secret-1")), 200);
        assert_eq!(status(WRITE, &basic("secret-1")), 401);
        assert_eq!(status(WRITE, "Basic ???"), 401);
        for (origin, expected) in
            [("http://a:1", 200), ("https://a:1", 200), ("http://b:1", 403), ("null", 403)]
        {
            let mut request = request(&basic("orders:secret-1"));
            request.headers_mut().insert(ORIGIN, HeaderValue::from_static(origin));
            let status =
                guard().admit(WRITE, &request).map_or_else(|it| it.status().as_u16(), |_| 200);
            assert_eq!(status, expected, "{origin}");
            // A program that sets the header itself knows what it does.
            let bearer = HeaderValue::from_static("Bearer secret-1");
            request.headers_mut().insert(AUTHORIZATION, bearer);
            assert!(guard().admit(WRITE, &request).is_ok());
        }
    }

    #[test]
    fn a_file_with_a_mistake_is_refused_as_a_whole() {
        let hash = "0".repeat(64);
        for (text, error) in [
            (format!("- {{name: a b, sha256: '{hash}', may: [read]}}"), "`a b` is not the name"),
            (format!("- {{name: a, sha256: '{hash}', may: []}}"), "`a` may do nothing"),
            (format!("- {{name: a, sha256: '{hash}', may: [fly]}}"), "unknown variant `fly`"),
            (
                format!("- {{name: a, sha256: '{hash}', may: [read], only: x}}"),
                "unknown field `only`",
            ),
            ("- {name: a, sha256: '00', may: [read]}".to_owned(), "64 hex digits"),
            (format!("- {{name: a, sha256: '{}', may: [read]}}", "é".repeat(32)), "64 hex digits"),
            (Tokens::line("a", "x", &[Right::Read]).repeat(2), "two tokens called `a`"),
            ("tokens: {}".to_owned(), "not a list of tokens"),
            (format!("{KEY}\n"), "a token itself does not belong here"),
            (format!("- {KEY}\n"), "a token itself does not belong here"),
            (format!("- {{name: a, sha256: '{hash}', may: read}}"), "must look like `- {name"),
        ] {
            let refused = Tokens::parse(&text).unwrap_err().to_string();
            assert!(refused.contains(error), "{text}: {refused}");
            assert!(!refused.contains(KEY), "{refused}");
        }
        let tokens = Tokens::line("a", "x", &[Right::Read]);
        assert_eq!(NodeKeys::parse(&tokens), Err(SecretsError::OtherFile("of tokens")));
        assert_eq!(NodeKeys::parse("\n"), Err(SecretsError::NoKey));
        assert_eq!(NodeKeys::parse(&format!("{KEY}\nshort")), Err(SecretsError::Key(2)));
    }
}

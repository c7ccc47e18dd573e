//! The token file: one entry for each caller, with its permissions.
//!
//! ```yaml
//! - {name: orders, sha256: 9f86d081…, may: [read, write], prefixes: [orders/]}
//! - {name: kubernetes, common_name: kube-apiserver-etcd-client, may: [read, write]}
//! ```
//!
//! Tokens are long random strings, which cannot be guessed from their hashes, so a fast hash is
//! enough. An unknown field is an error: a later release may use that field to restrict a token,
//! and ignoring it would give the token more permissions on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use paxosd_core::kv::users::{Credential, Edit, Permission as KeyPermission, Removals, Role};
use paxosd_core::kv::{KeyRange, Scope};
use paxosd_core::types::Pass;
use serde::{Deserialize, Deserializer};
use serde_yaml::Value;
use subtle::ConstantTimeEq as _;

use super::{Hash, Permission, SecretsError, hash};

/// The longest name of a token.
const NAME_CHARS_MAX: usize = 63;

/// One entry of the token file, which defines one caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The name of the caller, for messages and the log.
    pub name: String,
    /// The hash of the caller's token. See [`Entry::hash_of`].
    pub sha256: Option<String>,
    /// The common name of the caller's certificate, if the caller has no token.
    pub common_name: Option<String>,
    /// The caller's permissions.
    pub may: Vec<Permission>,
    /// If present, the permissions apply only to keys with one of these prefixes.
    #[serde(default, deserialize_with = "deserialize_null_as_empty_list")]
    pub prefixes: Option<Vec<String>>,
    /// Additional prefixes, whose keys the caller may read but not write.
    #[serde(default, deserialize_with = "deserialize_null_as_empty_list")]
    pub read_prefixes: Option<Vec<String>>,
}

/// A named caller with its permissions, from the token file or from the user table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) name: Arc<str>,
    /// The caller's permissions.
    pub(super) permissions: Vec<Permission>,
    /// The keys that the caller may access.
    pub(super) scope: Scope,
    /// The additional permissions data of a user from the user table. `None` for a caller from the
    /// token file.
    pub(super) user: Option<UserPermissions>,
}

/// The part of an [`Account`] that only a user of the user table has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UserPermissions {
    /// A number that is sent with the user's requests, and changes whenever the user may have lost
    /// a permission. Learners refuse requests with an outdated number.
    pub(super) pass: Pass,
    /// The user's permissions that are not restricted to key ranges.
    pub(super) permissions_on_all_keys: Vec<Permission>,
}

/// The parsed token file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    /// The entries as the file has them. The other fields also obey the recorded removals.
    written: Vec<Entry>,
    /// The callers that have a token, each with the hash of that token.
    by_token: Vec<(Hash, Account)>,
    /// The callers that have a client certificate, by its common name.
    by_common_name: BTreeMap<String, Account>,
    /// For each caller's name, a hash of its normalized entry, which is used to detect changes.
    entry_hashes: BTreeMap<String, Hash>,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all =
            self.by_token.iter().map(|(_, account)| account).chain(self.by_common_name.values());
        f.debug_list().entries(all.map(|account| &account.name)).finish()
    }
}

impl Tokens {
    /// Parses the content of a token file. An empty file is valid, and admits only nodes.
    ///
    /// # Errors
    /// When any entry is invalid. Entries are never skipped silently.
    pub fn parse(text: &str) -> Result<Self, SecretsError> {
        let entries: Option<Vec<Entry>> = serde_yaml::from_str(text).map_err(|error| {
            // Unless the file is a list of entries, do not use the parser's message. It would quote
            // the file's content, which may be a token or a key.
            let is_list = |document: &Value| {
                document.as_sequence().is_some_and(|entries| entries.iter().all(Value::is_mapping))
            };
            match serde_yaml::from_str(text) {
                Ok(document) if !is_list(&document) => SecretsError::NoList,
                Ok(_) | Err(_) => SecretsError::Yaml(error.to_string()),
            }
        })?;
        let written = entries.unwrap_or_default();
        let mut tokens = Self { written: written.clone(), ..Self::default() };
        for entry in written {
            if !is_name(&entry.name) {
                return Err(SecretsError::Name(entry.name));
            }
            if tokens
                .entry_hashes
                .insert(entry.name.clone(), entry.clone().normalized_hash())
                .is_some()
            {
                return Err(SecretsError::Twice(entry.name));
            }
            tokens.validate_and_add_entry(entry)?;
        }
        Ok(tokens)
    }

    /// Returns the line of a token file that grants the permissions `may` to the token `secret`.
    #[must_use]
    pub fn line(name: &str, secret: &str, may: &[Permission]) -> String {
        let name = name.to_owned();
        let sha256 = Some(Entry::hash_of(secret));
        Entry { name, sha256, may: may.to_vec(), ..Entry::default() }.line()
    }

    /// Returns a digest that is equal for all token files with equivalent entries. The digest is
    /// kept short so that it reveals little, because every caller with the read permission may see
    /// it.
    #[must_use]
    pub fn digest(&self) -> String {
        let [a, b, c, ..] =
            hash(&self.entry_hashes.values().flatten().copied().collect::<Vec<_>>());
        format!("{a:02x}{b:02x}{c:02x}")
    }

    /// Returns the names of the callers whose entries differ from those in `old`, each with
    /// `"add"`, `"change"` or `"remove"`.
    pub fn changes_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a str, &'static str)> {
        let removed = old.entry_hashes.keys().filter(|name| !self.entry_hashes.contains_key(*name));
        let others =
            self.entry_hashes.iter().filter_map(|(name, new)| match old.entry_hashes.get(name) {
                None => Some((&**name, "add")),
                Some(old) => (old != new).then_some((&**name, "change")),
            });
        removed.map(|name| (&**name, "remove")).chain(others)
    }

    /// Returns these tokens without the callers that `text` no longer mentions. `text` is a token
    /// file that cannot be parsed, so only its words count, apart from comments.
    #[must_use]
    pub fn mentioned_in(&self, text: &str) -> Self {
        let lines = text.lines().map(|line| line.split_once('#').map_or(line, |(code, _)| code));
        let words: BTreeSet<&str> = lines.flat_map(words_of).collect();
        let hashes: BTreeSet<Hash> = words.iter().copied().filter_map(hash_from_hex).collect();
        let is_mentioned = |entry: &Entry| match &entry.common_name {
            Some(name) => words_of(name).all(|word| words.contains(word)),
            None => hashes.contains(&entry.id()),
        };
        // The text may already have the successor of the token that the last valid file had.
        let in_use = self.by_token.iter().filter(|(hash, _)| hashes.contains(hash));
        let mut names: BTreeSet<&str> = in_use.map(|(_, account)| &*account.name).collect();
        names.extend(self.written.iter().filter(|it| is_mentioned(it)).map(|it| &*it.name));
        let mut kept = self.clone();
        kept.written.retain(|entry| names.contains(&*entry.name));
        kept.by_token.retain(|(_, account)| names.contains(&*account.name));
        kept.by_common_name.retain(|_, account| names.contains(&*account.name));
        kept.entry_hashes.retain(|name, _| names.contains(name.as_str()));
        kept
    }

    /// Leaves out the entries whose tokens are removed, and gives each replaced token's entry to
    /// its successor. `removals` must include those of any earlier call.
    pub fn obey(&mut self, removals: &Removals) {
        if removals.is_empty() || !self.written.iter().any(|entry| removals.mentions(&entry.id())) {
            return;
        }
        let written = std::mem::take(&mut self.written);
        *self = Self::default();
        for entry in &written {
            let Some(current) = removals.resolve(&entry.id()) else { continue };
            let sha256 = entry.sha256.as_ref().map(|_| to_hex(&current));
            let entry = Entry { sha256, ..entry.clone() };
            self.entry_hashes.insert(entry.name.clone(), entry.clone().normalized_hash());
            // The entry has passed the same checks when the file was parsed.
            self.validate_and_add_entry(entry).ok();
        }
        self.written = written;
    }

    /// Returns the names of the entries that do not count, because their tokens are removed.
    pub fn removed_names(&self) -> impl Iterator<Item = &str> {
        let names = self.written.iter().map(|entry| entry.name.as_str());
        names.filter(|name| !self.entry_hashes.contains_key(*name))
    }

    /// Returns the name of each admitted caller, by the hash under which its removal is recorded.
    #[must_use]
    pub fn names_by_id(&self) -> BTreeMap<Hash, String> {
        let of_tokens = self.by_token.iter().map(|(hash, account)| (*hash, account));
        let of_certificates =
            self.by_common_name.iter().map(|(name, account)| (id_of_common_name(name), account));
        of_tokens.chain(of_certificates).map(|(id, it)| (id, it.name.to_string())).collect()
    }

    /// Returns the hex-encoded hash under which a removal of the entry `name` is recorded.
    #[must_use]
    pub fn id_of(&self, name: &str) -> Option<String> {
        self.written.iter().find(|entry| entry.name == name).map(|entry| to_hex(&entry.id()))
    }

    /// Returns the names of all callers.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entry_hashes.keys().map(String::as_str)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_token.is_empty() && self.by_common_name.is_empty()
    }

    /// Finds the account whose token has this hash. All entries are compared, in constant time.
    pub(super) fn find_by_token(&self, wanted: &Hash) -> Option<&Account> {
        self.by_token.iter().fold(None, |found, (hash, account)| {
            if hash.ct_eq(wanted).into() { Some(account) } else { found }
        })
    }

    /// Finds the account whose certificate has this common name.
    pub(super) fn find_by_common_name(&self, common_name: &str) -> Option<&Account> {
        self.by_common_name.get(common_name)
    }

    fn validate_and_add_entry(&mut self, entry: Entry) -> Result<(), SecretsError> {
        if entry.may.is_empty() {
            return Err(SecretsError::Useless(entry.name));
        }
        let invalid = |why| SecretsError::Entry(entry.name.clone(), why);
        let may = BTreeSet::from_iter(&entry.may).into_iter().copied().collect();
        let scope = entry.scope().map_err(invalid)?;
        let account =
            Account { name: entry.name.as_str().into(), permissions: may, scope, user: None };
        match (entry.sha256, entry.common_name) {
            (Some(sha256), None) => {
                let hash = hash_from_hex(&sha256).ok_or(SecretsError::Hash(entry.name))?;
                self.by_token.push((hash, account));
            }
            (None, Some(common_name)) if !common_name.is_empty() => {
                if self.by_common_name.insert(common_name, account).is_some() {
                    return Err(invalid("has the `common_name` of an earlier entry; remove one"));
                }
            }
            (Some(_), Some(_)) | (None, _) => {
                return Err(invalid(
                    "needs either the `sha256` of a token or the `common_name` of a certificate",
                ));
            }
        }
        Ok(())
    }
}

impl Entry {
    /// Returns the hex-encoded hash that the file stores in place of the token `secret`.
    #[must_use]
    pub fn hash_of(secret: &str) -> String {
        to_hex(&hash(secret.as_bytes()))
    }

    /// Formats the entry as a line of the token file.
    #[must_use]
    pub fn line(&self) -> String {
        // JSON strings are valid YAML, so JSON's quoting can be used.
        let quoted = |text: &String| serde_json::Value::from(text.as_str()).to_string();
        let list = |texts: &Vec<String>| texts.iter().map(quoted).collect::<Vec<_>>().join(", ");
        let may: Vec<&str> = self.may.iter().map(|permission| permission.as_str()).collect();
        let fields = [
            Some(format!("name: {}", quoted(&self.name))),
            self.sha256.as_ref().map(|hash| format!("sha256: {}", quoted(hash))),
            self.common_name.as_ref().map(|name| format!("common_name: {}", quoted(name))),
            Some(format!("may: [{}]", may.join(", "))),
            self.prefixes.as_ref().map(|prefixes| format!("prefixes: [{}]", list(prefixes))),
            self.read_prefixes
                .as_ref()
                .map(|prefixes| format!("read_prefixes: [{}]", list(prefixes))),
        ];
        format!("- {{{}}}\n", fields.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }

    /// Converts the entry into an edit that adds this caller to the user table.
    ///
    /// # Errors
    /// When the entry would also be invalid in a token file.
    pub fn into_edit(self) -> Result<Edit, SecretsError> {
        if !is_name(&self.name) {
            return Err(SecretsError::Name(self.name));
        }
        Tokens::default().validate_and_add_entry(self.clone())?;
        let may = |permission| self.may.contains(&permission);
        let mut role = Role::default();
        role.powers.administer = may(Permission::Administer);
        role.powers.backup = may(Permission::Backup);
        role.powers.monitor = may(Permission::Monitor);
        let covers_all_keys =
            self.read_prefixes.is_none() && (may(Permission::Read) || may(Permission::Write));
        let prefixes = self.prefixes.or_else(|| covers_all_keys.then(|| vec![String::new()]));
        for (prefixes, may_write) in
            [(prefixes, may(Permission::Write)), (self.read_prefixes, false)]
        {
            for keys in prefixes.into_iter().flatten().map(|prefix| KeyRange::prefix(prefix.into()))
            {
                role.widen(KeyPermission::new(keys, may(Permission::Read), may_write));
            }
        }
        let token = self.sha256.as_deref().and_then(hash_from_hex).map(Credential::Token);
        let certificate = Credential::Certificate(self.common_name.unwrap_or_default());
        Ok(Edit::AddCaller(self.name, token.unwrap_or(certificate), role))
    }

    /// Parses the output of [`Self::hash_of`].
    #[must_use]
    pub fn parse_hash(sha256: &str) -> Option<Hash> {
        hash_from_hex(sha256)
    }

    /// Returns the hash under which a removal of this entry is recorded.
    fn id(&self) -> Hash {
        let of_certificate = || id_of_common_name(self.common_name.as_deref().unwrap_or_default());
        self.sha256.as_deref().and_then(hash_from_hex).unwrap_or_else(of_certificate)
    }

    /// Returns a hash of the entry that ignores the order within its lists and the case of hex
    /// digits.
    fn normalized_hash(mut self) -> Hash {
        self.may.sort_unstable();
        self.sha256.iter_mut().for_each(|digits| digits.make_ascii_lowercase());
        self.prefixes.iter_mut().chain(&mut self.read_prefixes).for_each(|list| list.sort());
        hash(self.line().as_bytes())
    }

    /// Returns the keys that the caller may access, or a description of what is wrong with its
    /// prefixes.
    fn scope(&self) -> Result<Scope, &'static str> {
        let lists = [&self.prefixes, &self.read_prefixes];
        if lists.iter().all(|list| list.is_none()) {
            return Ok(Scope::ALL);
        }
        // An empty prefix often comes from an unset variable. That mistake must not grant access to
        // all keys.
        let is_blank = |list: &Vec<String>| list.is_empty() || list.iter().any(String::is_empty);
        if lists.into_iter().flatten().any(is_blank) {
            return Err("has an empty prefix; name one, or leave out the prefixes for all keys");
        }
        if self.may.contains(&Permission::Administer) {
            return Err("has prefixes, so it cannot administer; make another entry for that");
        }
        if self.may.contains(&Permission::Backup) || self.may.contains(&Permission::Monitor) {
            return Err(
                "has prefixes, so it cannot back up or monitor; make another entry for that",
            );
        }
        if self.read_prefixes.is_some() && !self.may.contains(&Permission::Read) {
            return Err("has `read_prefixes`, but may not read; add `read` to `may`");
        }
        if self.prefixes.is_none() && self.may.contains(&Permission::Write) {
            return Err("may write, but has only `read_prefixes`; add `prefixes` for its writes");
        }
        let [prefixes, read_prefixes]: [Vec<Bytes>; 2] =
            lists.map(|list| list.iter().flatten().cloned().map(Bytes::from).collect());
        Ok(Scope::of(&prefixes, &read_prefixes))
    }
}

/// Deserializes a list field that is present, treating null as an empty list. So `prefixes:`
/// without a value is rejected later, instead of meaning "all keys".
fn deserialize_null_as_empty_list<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Some(Option::deserialize(from)?.unwrap_or_default()))
}

/// Returns whether `name` is a valid name for a caller.
#[must_use]
pub fn is_name(name: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&name.len())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.@".contains(letter))
}

/// Splits `text` at spaces and at the punctuation of YAML.
fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| character.is_whitespace() || "{}[],:\"'#".contains(character))
}

/// Returns the hash that stands for a certificate's common name among the hashes of tokens.
fn id_of_common_name(name: &str) -> Hash {
    hash(format!("\0common_name\0{name}").as_bytes())
}

fn to_hex(hash: &Hash) -> String {
    let mut text = String::new();
    for byte in hash {
        write!(text, "{byte:02x}").expect("a string takes all that is written");
    }
    text
}

fn hash_from_hex(text: &str) -> Option<Hash> {
    let mut hash = Hash::default();
    if text.len() != 2 * hash.len() || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (index, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(text.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(hash)
}

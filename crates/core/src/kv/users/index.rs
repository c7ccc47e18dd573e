//! An index of the user table, so that learners can find out whether a request, login or credential
//! belongs to a current user without visiting every user.

use imbl::OrdSet;

use super::{Credential, Table, TokenHash, User};

/// The identifiers that are in use in the user table, and the table's encoded size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UserIndex {
    /// The length of the encoded table, in bytes.
    pub(super) encoded_table_bytes: usize,
    /// The token hashes, certificate names, and `pass` and `generation` numbers of all users.
    identifiers: OrdSet<Identifier>,
}

/// A value that identifies exactly one user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Identifier {
    Pass(u64),
    Generation(u64),
    Token(TokenHash),
    CommonName(String),
}

impl Default for UserIndex {
    fn default() -> Self {
        Self::of(&Table::default())
    }
}

impl UserIndex {
    pub(super) fn of(table: &Table) -> Self {
        let identifiers =
            table.users.iter().flat_map(|(name, user)| identifiers_of(name, user)).collect();
        Self { encoded_table_bytes: table.encoded_len(), identifiers }
    }

    /// Whether some user still has this `pass`. A request carries that number as proof that its
    /// user's permissions were checked.
    pub(super) fn has_pass(&self, pass: u64) -> bool {
        self.identifiers.contains(&Identifier::Pass(pass))
    }

    /// Whether some user still has this `generation`. That number identifies a user together with
    /// its current password, and each login stores it.
    pub(super) fn has_generation(&self, generation: u64) -> bool {
        self.identifiers.contains(&Identifier::Generation(generation))
    }

    /// Whether a token or certificate name of `credential` already belongs to a user.
    pub(super) fn is_credential_taken(&self, name: &str, credential: &Credential) -> bool {
        credential_identifiers(name, credential)
            .any(|identifier| self.identifiers.contains(&identifier))
    }

    /// Updates the index after the user `name` has changed from `old` to `new`.
    pub(super) fn update_user(&mut self, name: &str, old: Option<&User>, new: Option<&User>) {
        for identifier in old.into_iter().flat_map(|user| identifiers_of(name, user)) {
            self.identifiers.remove(&identifier);
        }
        self.identifiers.extend(new.into_iter().flat_map(|user| identifiers_of(name, user)));
    }
}

fn identifiers_of(name: &str, user: &User) -> impl Iterator<Item = Identifier> {
    credential_identifiers(name, &user.credential)
        .chain([Identifier::Pass(user.pass), Identifier::Generation(user.generation)])
}

/// Returns the token hashes and the certificate name by which the user `name` can authenticate.
fn credential_identifiers(name: &str, credential: &Credential) -> impl Iterator<Item = Identifier> {
    let common_name =
        credential.common_name(name).map(|name| Identifier::CommonName(name.to_owned()));
    credential.tokens().into_iter().map(Identifier::Token).chain(common_name)
}

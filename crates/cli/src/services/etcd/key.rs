//! Derives the key with which the nodes authenticate each other from `--initial-cluster-token`.

use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use paxosd_http::access::hash;

use super::directory::write_if_changed;
use super::{DataDir, Flags, Members};

/// etcd's default of `--initial-cluster-token`.
const DEFAULT_CLUSTER_TOKEN: &str = "etcd-cluster";

/// The example values of `--initial-cluster-token` in etcd's guides. A node key that derives from
/// one of them is guessable. The stored key is compared with all of them, because the flag may have
/// been given only at the first start.
const EXAMPLE_TOKENS: [&str; 5] =
    [DEFAULT_CLUSTER_TOKEN, "etcd-cluster-1", "token-01", "tkn", "my-etcd-token"];

/// A token with fewer random-looking characters than this is considered guessable.
const UNGUESSABLE_TOKEN_CHARS_MIN: usize = 20;

/// Creates the file with the shared key by which nodes authenticate each other, if it is missing.
pub(super) fn ensure_node_key_file(
    dir: &DataDir,
    members: &Members,
    flags: &mut Flags,
) -> io::Result<()> {
    let file = dir.node_key_file();
    let token = flags.text("initial-cluster-token").map(str::to_owned);
    // A single member gets a random node key. Several members need the same key, so each derives it
    // from `--initial-cluster-token`.
    let random = members.is_single_member().then(|| uuid::Uuid::new_v4().to_string());
    let key =
        key_from_token(random.as_deref().or(token.as_deref()).unwrap_or(DEFAULT_CLUSTER_TOKEN));
    // An existing key file is normally kept, because an operator may have copied it from another
    // member. The exception is a key from an unfinished first start that had no token, and so used
    // etcd's default token. That key is replaced if a token is given now.
    let is_leftover_default = token.is_some()
        && dir.is_before_first_start()
        && !dir.has_data(members.own_machine_number())
        && fs::read_to_string(&file)
            .is_ok_and(|stored| stored.trim() == key_from_token(DEFAULT_CLUSTER_TOKEN));
    if !file.exists() || is_leftover_default {
        write_if_changed(&file, &format!("{key}\n"))?;
    }
    let stored = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
    if token.is_some() && random.is_none() && !stored.contains(&key) {
        let file = file.display();
        flags.add_warning(format!("--initial-cluster-token is ignored: the key in {file} counts"));
    }
    if stored.is_ascii() && !stored.contains('\n') && !file.is_symlink() {
        // Version 0.2.0 wrote no newline. Add one, or a key that is appended later would end up on
        // the same line.
        write_if_changed(&file, &format!("{stored}\n")).ok();
    }
    Ok(())
}

/// Returns the text of the file with the shared node key. If there is no such file yet, returns the
/// key that several members derive from `--initial-cluster-token`.
pub(super) fn stored_or_derived_keys(dir: &DataDir, flags: &Flags) -> String {
    fs::read_to_string(dir.node_key_file()).unwrap_or_else(|_| {
        key_from_token(flags.text("initial-cluster-token").unwrap_or(DEFAULT_CLUSTER_TOKEN))
    })
}

/// Whether the shared node key derives from a token that is easy to guess. If no key is stored yet,
/// the result applies to the key that a first start would store.
pub(super) fn is_key_guessable(dir: &DataDir, members: &Members, flags: &Flags) -> bool {
    let will_be_random = members.is_single_member() && !dir.node_key_file().exists();
    !will_be_random && find_guessable_key(&stored_or_derived_keys(dir, flags), flags).is_some()
}

/// Returns a key in the text `keys` that derives from a token that is easy to guess.
fn find_guessable_key(keys: &str, flags: &Flags) -> Option<String> {
    let given = flags.text("initial-cluster-token").filter(|token| is_guessable(token));
    given.into_iter().chain(EXAMPLE_TOKENS).map(key_from_token).find(|key| keys.contains(key))
}

/// Derives the shared node key from a value of `--initial-cluster-token`.
fn key_from_token(token: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash(token.as_bytes()))
}

/// Whether `token` is guessable: it is short, or consists of words, as in
/// `etcd-cluster-production-1`.
fn is_guessable(token: &str) -> bool {
    let is_word = |part: &&str| {
        part.len() < 16 && part.chars().skip(1).all(char::is_lowercase)
            || ["etcd", "cluster"].iter().any(|word| part.to_lowercase().contains(word))
    };
    let others = token.split(['-', '_', '.', ' ']).filter(|part| !is_word(part));
    others.map(str::len).sum::<usize>() < UNGUESSABLE_TOKEN_CHARS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_random_token_is_a_secret() {
        assert!(
            ["x9", "our-production-store-in-europe-1", "EtcdProductionEuropeWest1"]
                .into_iter()
                .all(is_guessable)
        );
        assert!(
            !is_guessable(&key_from_token("a"))
                && !is_guessable("etcd-5f0c1d7e-93ab-4c55-8e21-07d6b3a9f412")
        );
    }
}

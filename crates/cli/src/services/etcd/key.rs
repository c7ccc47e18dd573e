//! Makes the key of the nodes from etcd's cluster token.

use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use paxosd_http::access::hash;
use paxosd_node::access::guessable_key_file;

use super::directory::write;
use super::{DataDir, Flags, Members};

/// etcd's default of `--initial-cluster-token`.
const TOKEN: &str = "etcd-cluster";

/// The tokens in etcd's guides. A member may have had one only at its first start.
const EXAMPLES: [&str; 5] = [TOKEN, "etcd-cluster-1", "token-01", "tkn", "my-etcd-token"];

/// A shorter token is a label, and no secret.
const SECRET_CHARS_MIN: usize = 20;

pub(super) fn store(dir: &DataDir, members: &Members, flags: &mut Flags) -> io::Result<()> {
    let (file, token) = (dir.key_file(), flags.text("initial-cluster-token").map(str::to_owned));
    // Only members that must find each other need a key that follows from their flags.
    let random = members.is_alone().then(|| uuid::Uuid::new_v4().to_string());
    let key = key_of(random.as_deref().or(token.as_deref()).unwrap_or(TOKEN));
    // A member with a new disk may have got a copy of the file. But a first start without the
    // token may have been killed while it tried to join.
    let is_guess = token.is_some()
        && dir.is_new()
        && !dir.has_data(members.own_number())
        && fs::read_to_string(&file).is_ok_and(|it| it.trim() == key_of(TOKEN));
    if !file.exists() || is_guess {
        write(&file, &format!("{key}\n"))?;
    }
    let stored = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
    if token.is_some() && random.is_none() && !stored.contains(&key) {
        let file = file.display();
        flags.warn(format!("--initial-cluster-token is ignored: the key in {file} counts"));
    }
    let weak = token.as_deref().filter(|it| is_label(it)).into_iter().chain(EXAMPLES);
    if let Some(key) = weak.map(key_of).find(|key| stored.contains(key)) {
        // Neither file is worth a failed start on a full disk.
        write(&guessable_key_file(&file), &key).ok();
    }
    if stored.is_ascii() && !stored.contains('\n') && !file.is_symlink() {
        // Version 0.2.0 wrote no line end, so an appended key would join this one.
        write(&file, &format!("{stored}\n")).ok();
    }
    Ok(())
}

/// Whether the key that counts, or that a first start would store, follows from etcd's default.
pub(super) fn is_default(dir: &DataDir, members: &Members, flags: &Flags) -> bool {
    match fs::read_to_string(dir.key_file()) {
        Ok(stored) => stored.contains(&key_of(TOKEN)),
        Err(_) => {
            !members.is_alone() && flags.text("initial-cluster-token").is_none_or(|it| it == TOKEN)
        }
    }
}

fn key_of(token: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash(token.as_bytes()))
}

/// Whether `token` is short, or consists of words such as in `etcd-cluster-production-1`.
fn is_label(token: &str) -> bool {
    let is_word = |part: &&str| {
        part.len() < 16 && part.chars().skip(1).all(char::is_lowercase)
            || ["etcd", "cluster"].iter().any(|it| part.to_lowercase().contains(it))
    };
    let others = token.split(['-', '_', '.', ' ']).filter(|part| !is_word(part));
    others.map(str::len).sum::<usize>() < SECRET_CHARS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_random_token_is_a_secret() {
        assert!(
            ["x9", "our-production-store-in-europe-1", "EtcdProductionEuropeWest1"]
                .into_iter()
                .all(is_label)
        );
        assert!(!is_label(&key_of("a")) && !is_label("etcd-5f0c1d7e-93ab-4c55-8e21-07d6b3a9f412"));
    }
}

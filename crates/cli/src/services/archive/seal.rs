//! Encrypts the objects of an archive with AES-256-GCM. The name of an object is authenticated too,
//! so objects cannot be swapped.
//!
//! An encrypted object consists of `PXA1`, the id of its key, a random nonce, the ciphertext and
//! the tag. An unencrypted object consists of `PXA0` and the data.

use std::io::{self, ErrorKind};
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use bytes::Bytes;
use paxosd_http::access::hash;
use paxosd_node::access::NamedFile;

use crate::output::exit::{Exit, Failure};

const UNENCRYPTED_MAGIC: &[u8] = b"PXA0";
const ENCRYPTED_MAGIC: &[u8] = b"PXA1";

/// The minimum length of a line in the key file. A shorter key could be guessed.
const KEY_CHARS_MIN: usize = 32;

/// Identifies the key that encrypted an object: the first bytes of the key's hash.
type KeyId = [u8; 4];

/// The keys of an archive. The first key encrypts, and any of them can decrypt. With no keys,
/// objects are stored unencrypted.
#[derive(Default)]
pub(super) struct EncryptionKeys(Vec<(KeyId, RandomizedNonceKey)>);

impl EncryptionKeys {
    /// Loads the keys from `file`, the value of `--key-file`.
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        let text = NamedFile::new("--key-file", &file.to_string_lossy(), None).text();
        Self::parse(&text.map_err(|error| Failure::new(Exit::Error, error))?).ok_or_else(|| {
            let what = format!("one word of at least {KEY_CHARS_MIN} characters on each line");
            Failure::new(
                Exit::Error,
                format!("{} is not a file of keys: it needs {what}", file.display()),
            )
            .hint("`paxosd token` prints a new key")
        })
    }

    /// Derives a key from each non-empty line of `text`. Returns `None` if there is no such line,
    /// or if a line is too short or has several words.
    fn parse(text: &str) -> Option<Self> {
        let key = |line: &str| {
            (line.len() >= KEY_CHARS_MIN && !line.contains(char::is_whitespace)).then_some(())?;
            // The prefix separates this hash from the one in a token file. Otherwise, if a token is
            // reused as the key, the token file would reveal the encryption key.
            let key = hash(format!("paxosd-archive {line}").as_bytes());
            Some((*hash(&key).first_chunk()?, RandomizedNonceKey::new(&AES_256_GCM, &key).ok()?))
        };
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.map(key).collect::<Option<Vec<_>>>().filter(|keys| !keys.is_empty()).map(Self)
    }

    /// Encrypts `data` for the object `name`. Returns the pieces that make up the object when
    /// concatenated.
    pub(super) fn encrypt(&self, name: &str, data: Bytes) -> io::Result<Vec<Bytes>> {
        let Some((id, key)) = self.0.first() else {
            return Ok(vec![UNENCRYPTED_MAGIC.into(), data]);
        };
        let mut data = Vec::from(data);
        let (nonce, tag) =
            key.seal_in_place_separate_tag(Aad::from(name), &mut data).map_err(io::Error::other)?;
        let head = [ENCRYPTED_MAGIC, id, nonce.as_ref()].concat();
        Ok(vec![head.into(), data.into(), tag.as_ref().to_vec().into()])
    }

    /// Decrypts the object `name`. The error is `InvalidInput` if the object was not written with
    /// one of these keys.
    pub(super) fn decrypt(&self, name: &str, object: &Bytes) -> io::Result<Bytes> {
        let damaged = || io::Error::other("it is damaged, or was stored under another name");
        let wrong_key = |why| io::Error::new(ErrorKind::InvalidInput, why);
        if object.starts_with(UNENCRYPTED_MAGIC) {
            // With keys, reject an unencrypted object: anyone who can write to the bucket could
            // have forged it.
            let data = self.0.is_empty().then(|| object.slice(UNENCRYPTED_MAGIC.len()..));
            return data.ok_or_else(|| wrong_key("it is not encrypted, but --key-file is given"));
        }
        let head = object.strip_prefix(ENCRYPTED_MAGIC).and_then(<[u8]>::split_first_chunk);
        let (id, rest): (&KeyId, _) = head.ok_or_else(damaged)?;
        let (nonce, data) = rest.split_first_chunk::<NONCE_LEN>().ok_or_else(damaged)?;
        let Some((_, key)) = self.0.iter().find(|(own, _)| own == id) else {
            return Err(wrong_key("it is encrypted, and --key-file does not give its key"));
        };
        let mut data = data.to_vec();
        let opened = key.open_in_place(Nonce::from(nonce), Aad::from(name), &mut data);
        let length = opened.map_err(|_| damaged())?.len();
        Ok(Bytes::from(data).slice(..length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_opens_only_unchanged_under_its_name_and_with_its_key() {
        let [old, new] = ["o", "n"].map(|letter| letter.repeat(KEY_CHARS_MIN));
        let [old, new, both] = [&old, &new, &format!("{new}\r\n\r\n{old} ")]
            .map(|it| EncryptionKeys::parse(it).unwrap());
        let sealed = |keys: &EncryptionKeys| {
            Bytes::from(keys.encrypt("a", "secret".into()).unwrap().concat())
        };
        assert_eq!(both.decrypt("a", &sealed(&old)).unwrap(), "secret");
        assert_eq!(new.decrypt("a", &sealed(&both)).unwrap(), "secret");
        assert!(sealed(&old) != sealed(&old) && old.decrypt("a-end", &sealed(&old)).is_err());
        for (reader, writer) in
            [(&new, &old), (&EncryptionKeys::default(), &old), (&old, &EncryptionKeys::default())]
        {
            assert_eq!(
                reader.decrypt("a", &sealed(writer)).unwrap_err().kind(),
                ErrorKind::InvalidInput
            );
        }
        for at in 0..sealed(&old).len() {
            let mut changed = sealed(&old).to_vec();
            changed[at] ^= 1;
            assert!(
                old.decrypt("a", &changed.into()).is_err()
                    && old.decrypt("a", &sealed(&old).slice(..at)).is_err()
            );
        }
        assert!(EncryptionKeys::parse("short").is_none() && EncryptionKeys::parse("\n").is_none());
    }
}

//! Decodes text in the encodings that editors and shells use.

/// The encoding of a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Used by almost all programs.
    Utf8,
    /// Used by PowerShell's `>`, and called Unicode by some editors. The low byte comes first.
    Utf16Le,
    /// UTF-16 with the high byte first.
    Utf16Be,
}

/// The error for bytes that are not valid in the expected encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not {} at byte {at}", if *encoding == Encoding::Utf8 { "UTF-8" } else { "UTF-16" })]
pub struct NotText {
    /// The expected encoding.
    pub encoding: Encoding,
    /// The offset of the first invalid byte.
    pub at: usize,
}

impl Encoding {
    /// Returns the encoding that the byte order mark at the start of `bytes` indicates, and the
    /// length of that mark. Returns `None` if there is no mark.
    #[must_use]
    pub const fn marked(bytes: &[u8]) -> Option<(Self, usize)> {
        match bytes {
            [0xEF, 0xBB, 0xBF, ..] => Some((Self::Utf8, 3)),
            [0xFF, 0xFE, ..] => Some((Self::Utf16Le, 2)),
            [0xFE, 0xFF, ..] => Some((Self::Utf16Be, 2)),
            _ => None,
        }
    }

    /// Guesses the encoding of `bytes` that have no byte order mark. This works if the text begins
    /// with an ASCII character, which has a zero byte next to it in UTF-16.
    #[must_use]
    pub const fn guessed(bytes: &[u8]) -> Self {
        match bytes {
            [1..=0x7F, 0, ..] => Self::Utf16Le,
            [0, 1..=0x7F, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    /// Decodes `bytes`.
    ///
    /// # Errors
    /// When `bytes` are not valid in this encoding.
    pub fn decode(self, bytes: &[u8]) -> Result<String, NotText> {
        let invalid_at = |at| NotText { encoding: self, at };
        let to_code_unit = match self {
            Self::Utf8 => {
                let text = str::from_utf8(bytes);
                return text.map(str::to_owned).map_err(|error| invalid_at(error.valid_up_to()));
            }
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let (pairs, rest) = bytes.as_chunks::<2>();
        let mut text = String::with_capacity(bytes.len());
        let mut at = 0;
        for letter in char::decode_utf16(pairs.iter().copied().map(to_code_unit)) {
            let letter = letter.map_err(|_| invalid_at(at))?;
            at += 2 * letter.len_utf16();
            text.push(letter);
        }
        if rest.is_empty() { Ok(text) } else { Err(invalid_at(at)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_reads_the_same_in_each_encoding() {
        let text = "name: größe ✓ 🙂\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let all: [(Encoding, &[u8], Vec<u8>); 3] = [
            (Encoding::Utf8, b"\xEF\xBB\xBF", text.as_bytes().to_vec()),
            (Encoding::Utf16Le, b"\xFF\xFE", utf16(u16::to_le_bytes)),
            (Encoding::Utf16Be, b"\xFE\xFF", utf16(u16::to_be_bytes)),
        ];
        for (encoding, mark, bytes) in all {
            assert_eq!(Encoding::marked(&[mark, &bytes].concat()), Some((encoding, mark.len())));
            assert_eq!((Encoding::marked(&bytes), Encoding::guessed(&bytes)), (None, encoding));
            assert_eq!(encoding.decode(&bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn invalid_text_is_reported_with_its_location() {
        for (encoding, bytes, at) in [
            (Encoding::Utf8, &b"gr\xF6\xDFe"[..], 2),
            // A missing last byte, and then two unpaired surrogates.
            (Encoding::Utf16Le, b"a\0b", 2),
            (Encoding::Utf16Le, b"a\0\x3D\xD8b\0", 2),
            (Encoding::Utf16Be, b"\0a\xDE\x42", 2),
        ] {
            assert_eq!(encoding.decode(bytes), Err(NotText { encoding, at }));
        }
    }
}

//! Formats counts, keys and paths for use in messages.

use std::path::Path;
use std::str::Utf8Chunk;

use super::printable;

/// Formats `count` with the noun `what` in the singular or plural, as in "1 key" and "2 keys".
pub(crate) fn count_with_noun(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// Formats a key or a value for use within one line. Control characters are escaped, and bytes that
/// are not UTF-8 become \x escapes.
pub(crate) fn escape_for_display(bytes: &[u8]) -> String {
    let chunk = |chunk: Utf8Chunk<'_>| {
        format!("{}{}", printable(chunk.valid()), chunk.invalid().escape_ascii())
    };
    bytes.utf8_chunks().map(chunk).collect()
}

/// Returns `path` as a single shell word, quoted if necessary.
pub(crate) fn shell_quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_no_text_look_different() {
        assert_eq!(
            [escape_for_display(b"a\xfe\n"), escape_for_display(b"a\xff")],
            ["a\\xfe\\u000a", "a\\xff"]
        );
    }
}

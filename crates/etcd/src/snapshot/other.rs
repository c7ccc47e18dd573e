//! Identifies a file that was mistaken for a snapshot of etcd, to give a helpful error.

use super::SavedError;
use crate::bolt::BoltError;

/// This many bytes at the start of a file are enough to identify its kind.
pub(super) const FILE_SIGNATURE_BYTES: u64 = 512;

/// Compression and archive formats, each with the offset and the bytes of its magic number.
const COMPRESSED_FORMAT_SIGNATURES: [(&str, usize, &[u8]); 7] = [
    ("gzip", 0, b"\x1f\x8b"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
    ("xz", 0, b"\xfd7zXZ\0"),
    ("bzip2", 0, b"BZh"),
    ("lz4", 0, b"\x04\x22\x4d\x18"),
    ("zip", 0, b"PK\x03\x04"),
    ("tar", 257, b"ustar"),
];

/// Returns the error for a file that begins with `head` and is not a bbolt database.
pub(super) fn error_for_other_file_type(head: &[u8]) -> SavedError {
    let has = |at: usize, magic| head.get(at..).is_some_and(|rest| rest.starts_with(magic));
    let is_text = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    if head.is_empty() {
        SavedError::Empty
    } else if let Some((name, ..)) =
        COMPRESSED_FORMAT_SIGNATURES.iter().find(|(_, at, magic)| has(*at, *magic))
    {
        SavedError::Packed(name)
    } else if paxosd_core::backup::is_backup(head) {
        SavedError::Backup
    } else if head.iter().all(is_text) {
        SavedError::Text
    } else {
        BoltError::Foreign.into()
    }
}

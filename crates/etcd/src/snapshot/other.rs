//! Tells what a file is that somebody took for a snapshot of etcd.

use super::SavedError;
use crate::bolt::BoltError;

/// So many bytes from the beginning of a file tell its kind.
pub(super) const HEAD_BYTES: u64 = 512;

/// Formats that pack files, each with the place and the bytes of its magic number.
const PACKED: [(&str, usize, &[u8]); 7] = [
    ("gzip", 0, b"\x1f\x8b"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
    ("xz", 0, b"\xfd7zXZ\0"),
    ("bzip2", 0, b"BZh"),
    ("lz4", 0, b"\x04\x22\x4d\x18"),
    ("zip", 0, b"PK\x03\x04"),
    ("tar", 257, b"ustar"),
];

/// The error for a file that begins with `head`, and is no database.
pub(super) fn error_for(head: &[u8]) -> SavedError {
    let has = |at: usize, magic| head.get(at..).is_some_and(|rest| rest.starts_with(magic));
    let is_text = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    if head.is_empty() {
        SavedError::Empty
    } else if let Some((name, ..)) = PACKED.iter().find(|(_, at, magic)| has(*at, *magic)) {
        SavedError::Packed(name)
    } else if paxosd_core::backup::is_backup(head) {
        SavedError::Backup
    } else if head.iter().all(is_text) {
        SavedError::Text
    } else {
        BoltError::Foreign.into()
    }
}

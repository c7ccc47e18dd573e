//! Stores a learner's response, which is a full backup or an increment, as numbered objects of
//! limited size, and reads it back.
//!
//! `CHAIN/0000000007-000002-end` is the third and last object of response 7. The full backup (the
//! base) is response 0. A response without an `-end` object was interrupted, and is ignored. So
//! storing that object commits the response.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};

use super::{Bucket, Head};
use crate::backup::{BackupError, END_PART, MAGIC, SNAPSHOT_PART, read_part};
use crate::paxos::log_file::Decoder;

/// The usual limit for the size of an object.
pub const OBJECT_BYTES: usize = 8 << 20;

/// The full backup and the increments of a chain are numbered in order. The full backup (the base)
/// has this number.
pub(super) const BASE_RESPONSE_NUMBER: u64 = 0;

/// The position of an object in its chain, from which its name is formed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectId {
    /// Which learner response the object belongs to: 0 for the full backup, and higher for
    /// increments.
    pub(super) response_number: u64,
    /// The number of the object in the response, from 0.
    pub(super) number: u64,
    /// Whether this is the last object of its response. Its name then ends with `-end`.
    pub(super) is_last: bool,
}

impl ObjectId {
    /// Returns the object's full name in the bucket, inside the folder `chain`.
    pub(super) fn name_in(self, chain: &str) -> String {
        let end = if self.is_last { "-end" } else { "" };
        format!("{chain}/{:010}-{:06}{end}", self.response_number, self.number)
    }

    /// Returns all objects of the same response, up to and including this one.
    pub(super) fn objects_up_to_this(self) -> impl Iterator<Item = Self> {
        (0..self.number).map(move |number| Self { number, is_last: false, ..self }).chain([self])
    }

    /// Parses an object's `name` into its chain and position. `None` if no archiver writes such a
    /// name.
    pub(super) fn parse_name(name: &str) -> Option<(&str, Self)> {
        let (chain, rest) = name.split_once('/')?;
        let mut fields = rest.split('-');
        let response_number = fields.next()?.parse().ok()?;
        let number = fields.next()?.parse().ok()?;
        let object_id = Self { response_number, number, is_last: fields.next().is_some() };
        (object_id.name_in(chain) == name).then_some((chain, object_id))
    }
}

/// Reads a learner's response (a full backup or an increment), and uploads the bytes that pass
/// through as objects to the bucket.
pub(super) struct UploadingReader<'a, B, R> {
    bucket: &'a B,
    /// The name of the backup chain, which is the folder of the objects.
    chain: &'a str,
    /// The learner's byte stream.
    response: R,
    /// The position in the chain of the next object to upload.
    next_object: ObjectId,
    /// The bytes that were read but not uploaded yet.
    unstored_bytes: Vec<u8>,
    /// The size in bytes at which `unstored_bytes` are uploaded as an object.
    object_bytes: usize,
}

/// A full backup or increment that was read to its end and verified. All its objects are stored
/// except the last. Storing that object commits the upload, and is left to the caller.
#[derive(Debug)]
pub(super) struct UncommittedUpload {
    /// The last object, which is not stored yet.
    pub(super) last: ObjectId,
    /// The contents of the object `last`.
    pub(super) last_bytes: Bytes,
    /// The uncompressed size of the response, in bytes.
    pub(super) size: u64,
}

impl<'a, B: Bucket, R: Read> UploadingReader<'a, B, R> {
    /// Verifies a learner's `response`, and stores all but its last object in `chain` under the
    /// sequence number `number`. `head` is the header that was already read from `response`.
    pub(super) fn store_all_but_last_object(
        bucket: &'a B,
        chain: &'a str,
        number: u64,
        head: &Head,
        response: R,
        object_bytes: usize,
    ) -> io::Result<UncommittedUpload> {
        let next_object = ObjectId { response_number: number, number: 0, is_last: false };
        let mut upload = Self {
            bucket,
            chain,
            response,
            next_object,
            unstored_bytes: head.to_part(),
            object_bytes,
        };
        let size = verify_remaining_parts(&mut upload, number)?;
        let last = ObjectId { is_last: true, ..upload.next_object };
        Ok(UncommittedUpload { last, last_bytes: upload.unstored_bytes.into(), size })
    }
}

impl<B: Bucket, R: Read> Read for UploadingReader<'_, B, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unstored_bytes.len() >= self.object_bytes {
            self.bucket.put(
                &self.next_object.name_in(self.chain),
                std::mem::take(&mut self.unstored_bytes).into(),
            )?;
            self.next_object.number += 1;
        }
        let capacity = buffer.len().min(self.object_bytes - self.unstored_bytes.len());
        let count = self.response.read(buffer.split_at_mut(capacity).0)?;
        self.unstored_bytes.extend_from_slice(buffer.split_at(count).0);
        Ok(count)
    }
}

/// Reads the objects of one full backup or increment as one stream, up to and including the object
/// `last`.
pub(super) struct ResponseDownload<'a, B> {
    bucket: &'a B,
    /// The name of the backup chain, which is the folder of the objects.
    chain: &'a str,
    /// The last object to download.
    last: ObjectId,
    fetched_object_count: u64,
    /// The part of the last downloaded object that has not been read yet.
    unread_bytes: Bytes,
}

impl<'a, B> ResponseDownload<'a, B> {
    pub(super) const fn new(bucket: &'a B, chain: &'a str, last: ObjectId) -> Self {
        Self { bucket, chain, last, fetched_object_count: 0, unread_bytes: Bytes::new() }
    }

    /// Returns the name of the object that is being read.
    pub(super) fn current_object_name(&self) -> String {
        let number = self.fetched_object_count.saturating_sub(1);
        let is_last = self.last.is_last && number == self.last.number;
        ObjectId { number, is_last, ..self.last }.name_in(self.chain)
    }

    /// Adds the name of the object that is being read to `error`.
    pub(super) fn with_object_name(&self, error: &io::Error) -> io::Error {
        io::Error::new(
            error.kind(),
            format!("the object {} cannot be used: {error}", self.current_object_name()),
        )
    }
}

impl<B: Bucket> Read for ResponseDownload<'_, B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread_bytes.is_empty() && self.fetched_object_count <= self.last.number {
            self.fetched_object_count += 1;
            self.unread_bytes = self.bucket.get(&self.current_object_name())?;
        }
        (&mut self.unread_bytes).reader().read(buffer)
    }
}

/// Reads the rest of a learner's `response`, and verifies each part without keeping it. `number`
/// tells a full backup from an increment. Returns the uncompressed size, in bytes.
pub(super) fn verify_remaining_parts(response: &mut impl Read, number: u64) -> io::Result<u64> {
    if number == BASE_RESPONSE_NUMBER {
        let mut magic = [0; MAGIC.len()];
        response.read_exact(&mut magic)?;
        if magic != MAGIC {
            return Err(to_io_error(BackupError::Foreign));
        }
    }
    // Verify the snapshot's own digest too. A learner can send its snapshot file without checking
    // it, so the checksums of the parts can be right although the snapshot is damaged.
    let damaged = || io::Error::other("the snapshot of its learner is damaged");
    let mut size = 0;
    let mut snapshot = None::<Decoder>;
    loop {
        let (kind, payload) = next_part(response)?;
        if kind == SNAPSHOT_PART {
            snapshot
                .get_or_insert_with(Decoder::without_keys)
                .add(&payload)
                .map_err(|_| damaged())?;
        } else if let Some(newer) = snapshot.as_ref().and_then(Decoder::newer_format) {
            return Err(newer.into());
        } else if snapshot.take().is_some_and(|decoder| decoder.finish().is_none()) {
            return Err(damaged());
        } else if kind == END_PART {
            return Ok(size);
        }
        size += u64::try_from(payload.len()).unwrap_or(0);
    }
}

/// Reads the next part, and returns its kind and its payload.
pub(super) fn next_part(response: &mut impl Read) -> io::Result<(u8, Bytes)> {
    read_part(response, &mut 0).map(|part| (part.kind, part.payload)).map_err(to_io_error)
}

/// Converts `error` into an I/O error. The error's byte offset is dropped, because it would
/// mislead: it does not count from the start of a stored object.
pub(super) fn to_io_error(error: BackupError) -> io::Error {
    match error {
        BackupError::Io(error) => error,
        BackupError::Cut { .. } => io::Error::other("it is not complete"),
        BackupError::Damaged { reason, .. } => io::Error::other(format!("it is damaged: {reason}")),
        BackupError::Foreign | BackupError::Newer(_) => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{end_part, snapshot_part};
    use crate::paxos::codec::record::Record;
    use crate::types::xxh3::xxh3_128;
    use crate::types::{FormatVersion, NewerFormat};

    #[test]
    fn a_snapshot_counts_as_newer_only_if_its_digest_is_correct() {
        let mut summary = bytes::BytesMut::new();
        let version = FormatVersion::new(FormatVersion::NEWEST.get() + 1);
        Record::Format { version }.encode(&mut summary);
        let mut fields = Vec::new();
        prost::encoding::bytes::encode(2, &summary.freeze(), &mut fields);
        prost::encoding::bytes::encode(6, &b"keys in a newer encoding".to_vec(), &mut fields);
        let error_with = |digest: u128| {
            let snapshot = snapshot_part(&[&fields[..], &digest.to_le_bytes()].concat());
            let base = [&MAGIC[..], &snapshot, &end_part()].concat();
            verify_remaining_parts(&mut &*base, BASE_RESPONSE_NUMBER).unwrap_err()
        };
        let digest = xxh3_128(&fields);
        assert!(NewerFormat::is_cause_of(&error_with(digest)));
        assert!(error_with(digest ^ 1).to_string().contains("damaged"));
    }

    #[test]
    fn a_base_with_a_damaged_snapshot_in_intact_parts_is_refused() {
        let base = [&MAGIC[..], &snapshot_part(b"damage"), &end_part()].concat();
        assert!(
            verify_remaining_parts(&mut &*base, BASE_RESPONSE_NUMBER)
                .unwrap_err()
                .to_string()
                .contains("snapshot")
        );
    }
}

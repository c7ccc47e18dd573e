//! Collects the encoded records of one commit. A large batch of commands is not copied: the write
//! to the storage refers to the buffer that already holds it.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::frame;
use crate::paxos::codec::record::Record;

/// A batch of commands below this size is copied, because that costs less than one more part in the
/// vectored write.
const SHARED_BATCH_BYTES_MIN: usize = 16 << 10;

/// The payload of a commit: a sequence of encoded records, each preceded by its length.
#[derive(Debug, Default)]
pub(super) struct Body {
    /// All bytes of the payload, except for the batches in `shared_batches`.
    copied_bytes: BytesMut,
    /// The large batches of commands, each with the offset in `copied_bytes` at which it belongs.
    shared_batches: Vec<(usize, Bytes)>,
    /// The total length of the batches in `shared_batches`.
    shared_bytes: usize,
}

impl Body {
    /// Returns the size of the payload, in bytes.
    pub(super) fn len(&self) -> usize {
        self.copied_bytes.len() + self.shared_bytes
    }

    pub(super) fn clear(&mut self) {
        self.copied_bytes.clear();
        self.shared_batches.clear();
        self.shared_bytes = 0;
    }

    /// Encodes and appends `record`. A large batch of commands is shared instead of copied.
    pub(super) fn push(&mut self, record: &Record) {
        let Some(batch) = frame::push_without_commands(&mut self.copied_bytes, record) else {
            return;
        };
        if batch.len() < SHARED_BATCH_BYTES_MIN {
            self.copied_bytes.put_slice(batch);
        } else {
            self.shared_batches.push((self.copied_bytes.len(), batch.clone()));
            self.shared_bytes += batch.len();
        }
    }

    /// Appends to `parts` the slices that make up the byte range `range` of the payload.
    pub(super) fn append_slices<'a>(&'a self, range: Range<usize>, parts: &mut Vec<&'a [u8]>) {
        let mut start = 0;
        let mut add = |part: &'a [u8]| {
            let within = |offset: usize| offset.saturating_sub(start).min(part.len());
            let wanted = part.get(within(range.start)..within(range.end));
            parts.extend(wanted.filter(|slice| !slice.is_empty()));
            start += part.len();
        };
        let mut from = 0;
        for (until, batch) in &self.shared_batches {
            add(self.copied_bytes.get(from..*until).expect("the offsets ascend"));
            add(batch);
            from = *until;
        }
        add(self.copied_bytes.split_at(from).1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::types::{Ballot, Batch, Slot};

    const LENGTHS: [usize; 5] = [0, 9, SHARED_BATCH_BYTES_MIN - 1, SHARED_BATCH_BYTES_MIN, 40_001];

    fn vote(bytes: Bytes) -> Record {
        let ballot = Ballot::from_proposal_number(101).unwrap();
        Record::Vote { epoch: 1, ballot, slot: Slot::FIRST, batch: Batch::from_bytes(bytes) }
    }

    proptest! {
        #[test]
        fn any_range_has_the_bytes_of_the_copied_records(
            lengths in prop::collection::vec(select(&LENGTHS), 0..6),
            ends: [Index; 2],
        ) {
            let mut body = Body::default();
            let mut whole = BytesMut::new();
            let mut parts = Vec::new();
            for (length, byte) in lengths.into_iter().zip(1..) {
                let record = vote(vec![byte; length].into());
                body.push(&record);
                frame::push(&mut whole, &record);
            }
            prop_assert_eq!(body.len(), whole.len());
            let [one, other] = ends.map(|end| end.index(whole.len() + 1));
            let range = one.min(other)..one.max(other);
            body.append_slices(range.clone(), &mut parts);
            prop_assert!(parts.concat() == whole[range]);
        }
    }

    #[test]
    fn a_long_batch_is_shared_until_the_body_is_cleared() {
        let batch = Bytes::from(vec![7; SHARED_BATCH_BYTES_MIN]);
        let mut body = Body::default();
        let mut parts = Vec::new();
        body.push(&vote(batch.clone()));
        body.append_slices(0..body.len(), &mut parts);
        assert_eq!(parts[1].as_ptr(), batch.as_ptr());
        body.clear();
        assert!(batch.is_unique());
        assert_eq!(body.len(), 0);
    }
}

//! The header (*head*) of each full backup or increment that a learner sends to an archiver. It
//! describes the state of the cluster after the last slot of that response.
//!
//! The head is a backup part of kind 7. Its payload is the state hash (16 bytes), eight numbers of
//! 8 bytes each, and the cluster's name as UTF-8. The numbers are little-endian: the cluster's id,
//! the last slot, the anchor's slot and digest (or two zeros), the highest index, the revision, the
//! learner's time, and the time of the last jump of the revisions.

use std::fmt;
use std::io::{self, Read};
use std::str::FromStr;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::objects::next_part;
use crate::backup::{ARCHIVE_HEAD_PART, encode_part};
use crate::paxos::state_machine::StateMachine;
use crate::types::{BatchDigest, Epoch, Index, Revision, Slot};

/// A fingerprint of a log: a slot that has commands, and the digest of its batch. Commands have
/// random ids, so a log that has diverged after a rollback has another digest in that slot.
pub(super) type Anchor = (Slot, BatchDigest);

/// The log position up to which a backup chain is stored. An archiver sends it to a learner, as
/// text, to request the slots that follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tip {
    /// The digest of the cluster's first epoch.
    pub cluster: u64,
    /// The last slot.
    pub slot: Slot,
    /// The state hash after the last slot.
    pub(super) hash: u128,
    /// The last slot that has commands, with the digest of its batch. `None` if there is none, or
    /// the learner has deleted it.
    pub(super) anchor: Option<Anchor>,
}

/// The header of a full backup or an increment. It describes the state of the cluster after the
/// last slot of that data, which is the state that the learner had when it began to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The log position that the archive reaches once the data after this header is stored.
    pub tip: Tip,
    /// The name of the cluster.
    pub name: String,
    /// The highest index of the list of values.
    pub index: Index,
    /// The revision of the keys.
    pub revision: Revision,
    /// The learner's time, in milliseconds since 1970. The state has every write that was confirmed
    /// before it.
    pub at_ms: u64,
    /// When a restore last skipped key revisions to avoid their reuse, in milliseconds since 1970.
    /// The skip happens when the restored cluster forms.
    pub(super) jumped_ms: u64,
}

impl Head {
    /// Returns the header that describes `state_machine`. It leaves `tip.anchor` unset, so call
    /// [`anchored`](Self::anchored) next.
    #[must_use]
    pub fn of(epoch: &Epoch, state_machine: &StateMachine, at_ms: u64) -> Self {
        let cluster = epoch.id().founded.0;
        Self {
            tip: Tip {
                cluster,
                slot: state_machine.slot(),
                hash: state_machine.hash(),
                anchor: None,
            },
            name: epoch.cluster.clone(),
            index: state_machine.index(),
            revision: state_machine.store().revision(),
            at_ms,
            jumped_ms: state_machine.jumped_ms,
        }
    }

    /// Encodes this header as a part in the backup file format. A learner sends it before the data
    /// of a full backup or an increment.
    #[must_use]
    pub fn to_part(&self) -> Vec<u8> {
        let mut payload = self.tip.hash.to_le_bytes().to_vec();
        let own = [self.index.get(), self.revision.get(), self.at_ms, self.jumped_ms];
        for number in self.tip.to_numbers().into_iter().chain(own) {
            payload.put_u64_le(number);
        }
        payload.put_slice(self.name.as_bytes());
        encode_part(ARCHIVE_HEAD_PART, &payload)
    }

    /// Reads the header at the start of a full backup or an increment.
    pub(super) fn read(response: &mut impl Read) -> io::Result<Self> {
        let (kind, payload) = next_part(response)?;
        let head = Self::decode(payload).filter(|_| kind == ARCHIVE_HEAD_PART);
        head.ok_or_else(|| {
            io::Error::other("its head is of another kind than this version of paxosd reads")
        })
    }

    fn decode(mut payload: Bytes) -> Option<Self> {
        let hash = payload.try_get_u128_le().ok()?;
        let mut next = || payload.try_get_u64_le().ok();
        Some(Self {
            tip: Tip::of_numbers(hash, &mut next)?,
            index: Index::new(next()?),
            revision: Revision::new(next()?),
            at_ms: next()?,
            jumped_ms: next()?,
            name: String::from_utf8(payload.to_vec()).ok()?,
        })
    }
}

impl Tip {
    /// Returns whether both positions have the same cluster, slot and state hash. `anchor` is not
    /// compared.
    pub(super) fn has_same_state(self, other: Self) -> bool {
        (self.cluster, self.slot, self.hash) == (other.cluster, other.slot, other.hash)
    }

    /// Returns all fields but the hash, for encoding. A missing anchor becomes two zeros.
    fn to_numbers(self) -> [u64; 4] {
        let (anchor, digest) = self.anchor.map_or((0, 0), |(slot, digest)| (slot.get(), digest.0));
        [self.cluster, self.slot.get(), anchor, digest]
    }

    /// The inverse of `to_numbers`. Takes the four numbers from `next`.
    fn of_numbers(hash: u128, mut next: impl FnMut() -> Option<u64>) -> Option<Self> {
        let [cluster, slot, anchor, digest] = [next()?, next()?, next()?, next()?];
        let anchor = (anchor > 0).then_some((Slot::new(anchor), BatchDigest(digest)));
        Some(Self { cluster, slot: Slot::new(slot), hash, anchor })
    }
}

impl fmt::Display for Tip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [cluster, slot, anchor, digest] = self.to_numbers();
        write!(f, "{}.{cluster}.{slot}.{anchor}.{digest}", self.hash)
    }
}

impl FromStr for Tip {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut numbers = text.split('.');
        let hash = numbers.next().and_then(|hash| hash.parse().ok());
        let tip = hash.and_then(|hash| Self::of_numbers(hash, || numbers.next()?.parse().ok()));
        tip.ok_or("it is not the end of a chain")
    }
}

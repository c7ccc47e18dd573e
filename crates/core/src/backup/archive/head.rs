//! The head of a learner's response to an archiver, which describes the state of the cluster at the
//! end of that response.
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

/// Identifies a history by a slot with commands, and the digest of that slot's batch. Commands have
/// random ids, so no other history has the same batch.
pub(super) type Anchor = (Slot, BatchDigest);

/// The end of a chain. An archiver sends its text form to request the next increment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tip {
    /// The digest of the cluster's first epoch.
    pub cluster: u64,
    /// The last slot.
    pub slot: Slot,
    /// The state hash after the last slot.
    pub(super) hash: u128,
    /// The last slot with commands. `None` if there is none, or the learner has deleted it.
    pub(super) anchor: Option<Anchor>,
}

/// The state that a learner had when it began a response, which is the state at the end of that
/// response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The position at which the archive's chain ends after this response is stored.
    pub tip: Tip,
    /// The name of the cluster.
    pub name: String,
    /// The highest index of the list of values.
    pub index: Index,
    /// The revision of the keys.
    pub revision: Revision,
    /// The learner's time, in milliseconds since 1970.
    pub at_ms: u64,
    /// The time of the last jump of the revisions, in milliseconds since 1970.
    /// Revisions jump when a restored cluster forms.
    pub(super) jumped_ms: u64,
}

impl Head {
    /// Returns the head for the state `log`, without an anchor. Call [`anchored`](Self::anchored)
    /// next.
    #[must_use]
    pub fn of(epoch: &Epoch, log: &StateMachine, at_ms: u64) -> Self {
        let cluster = epoch.id().founded.0;
        Self {
            tip: Tip { cluster, slot: log.slot(), hash: log.hash(), anchor: None },
            name: epoch.cluster.clone(),
            index: log.index(),
            revision: log.store().revision(),
            at_ms,
            jumped_ms: log.jumped_ms,
        }
    }

    /// Encodes the head as the first part of a response.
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

    pub(super) fn read(response: &mut impl Read) -> io::Result<Self> {
        let (kind, payload) = next_part(response)?;
        let head = Self::decode(payload).filter(|_| kind == ARCHIVE_HEAD_PART);
        head.ok_or_else(|| io::Error::other("its head is damaged, or of a later version"))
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
    /// Returns whether both tips stand for the same state. Their anchors may differ.
    pub(super) fn has_same_state(self, other: Self) -> bool {
        (self.cluster, self.slot, self.hash) == (other.cluster, other.slot, other.hash)
    }

    fn to_numbers(self) -> [u64; 4] {
        let (anchor, digest) = self.anchor.map_or((0, 0), |(slot, digest)| (slot.get(), digest.0));
        [self.cluster, self.slot.get(), anchor, digest]
    }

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

//! Splits the key-value store into pieces for a snapshot, and rebuilds it from them.

use std::ops::Bound;

use super::leases::{Due, Lease, Leases};
use super::versions;
use super::{Entry, Key, LeaseId, Limits, Store, TTL_MAX, Tick};
use crate::types::{Bug, Revision, planted};

/// A piece ends when its entries take so many bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The most leases in a piece.
const PIECE_LEASES: usize = 4096;

/// A part of a store. The first one is a beginning, and the order of the others does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::paxos) enum Piece {
    Beginning(Beginning),
    Leases(Vec<LeaseState>),
    /// First the versions from before the compacted revision, one for each key. Then the changes of
    /// each later revision.
    Entries(Vec<Entry>),
}

/// What a store has once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct Beginning {
    pub(in crate::paxos) revision: Revision,
    pub(in crate::paxos) compacted: Revision,
    pub(in crate::paxos) limits: Limits,
    pub(in crate::paxos) time_us: u64,
    pub(in crate::paxos) ticks: u64,
    pub(in crate::paxos) last_tick: Option<Tick>,
}

/// A lease in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct LeaseState {
    pub(in crate::paxos) id: LeaseId,
    pub(in crate::paxos) ttl: u64,
    /// When the lease ends. Absent if its time has not begun yet.
    pub(in crate::paxos) ends_us: Option<u64>,
    /// The number of the tick with which its time begins. 0 if it has begun.
    pub(in crate::paxos) begins: u64,
}

/// The pieces of a store. It has its own copy of the store, which shares the memory of the first
/// one. So that one can change meanwhile.
#[derive(Debug)]
pub(in crate::paxos) struct Pieces {
    store: Store,
    next: Option<Place>,
}

/// What a piece begins with.
#[derive(Debug)]
enum Place {
    Beginning,
    /// The leases after this one.
    Leases(Option<LeaseId>),
    /// The newest versions after this key, if they are from before the compacted revision.
    Newest(Option<Key>),
    /// The same for the versions that were replaced since then.
    Older(Option<(Key, Revision)>),
    /// The changes from this revision on.
    Changes(Revision),
}

impl Store {
    /// All that the store contains.
    pub(in crate::paxos) fn pieces(&self) -> Pieces {
        Pieces { store: self.clone(), next: Some(Place::Beginning) }
    }

    pub(in crate::paxos) fn beginning(&self) -> Beginning {
        let Self { versions, leases, limits } = self;
        Beginning {
            revision: versions.revision(),
            compacted: versions.compacted(),
            limits: *limits,
            time_us: leases.time_us,
            ticks: leases.ticks,
            last_tick: leases.last,
        }
    }
}

impl Iterator for Pieces {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        let Store { versions, leases, .. } = &self.store;
        loop {
            let (entries, next) = match self.next.take()? {
                Place::Beginning => {
                    self.next = Some(Place::Leases(None));
                    return Some(Piece::Beginning(self.store.beginning()));
                }
                Place::Leases(after) => {
                    let states = leases.after(after).take(PIECE_LEASES).map(state_of);
                    let states: Vec<LeaseState> = states.collect();
                    if let Some(last) = states.last() {
                        self.next = Some(Place::Leases(Some(last.id)));
                        return Some(Piece::Leases(states));
                    }
                    (Vec::new(), Place::Newest(None))
                }
                Place::Newest(after) => {
                    let entries = some(versions.oldest_newest(after.as_ref()));
                    let last = entries.last().map(|last| last.key().clone());
                    (entries, last.map_or(Place::Older(None), |last| Place::Newest(Some(last))))
                }
                Place::Older(after) => {
                    let entries = some(versions.oldest_older(after.as_ref()));
                    let last = entries.last().map(|last| (last.key().clone(), last.modified()));
                    let changes = Place::Changes(Revision::ZERO);
                    (entries, last.map_or(changes, |last| Place::Older(Some(last))))
                }
                Place::Changes(from) => {
                    let (mut entries, mut bytes, mut next) = (Vec::new(), 0, from);
                    for (revision, changes) in versions.changes_from(from) {
                        if bytes >= PIECE_BYTES {
                            break;
                        }
                        bytes += changes.iter().map(Entry::bytes).sum::<usize>();
                        entries.extend(changes.iter().cloned());
                        next = revision.next();
                    }
                    if entries.is_empty() {
                        return None;
                    }
                    (entries, Place::Changes(next))
                }
            };
            self.next = Some(next);
            if !entries.is_empty() {
                return Some(Piece::Entries(entries));
            }
        }
    }
}

/// The first entries, as many as a piece has.
fn some<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Entry> {
    let mut bytes = 0;
    let has_room = |entry: &&Entry| {
        let before = bytes;
        bytes += entry.bytes();
        before < PIECE_BYTES
    };
    entries.take_while(has_room).cloned().collect()
}

fn state_of((id, lease): (LeaseId, &Lease)) -> LeaseState {
    let (ends_us, begins) = match lease.due {
        Due::Tick(number) => (None, number),
        Due::Time(at) => (Some(at), 0),
    };
    LeaseState { id, ttl: lease.ttl, ends_us, begins }
}

/// A store that is read piece by piece.
#[derive(Debug)]
pub(in crate::paxos) struct Restoring {
    limits: Limits,
    leases: Leases,
    versions: versions::Restoring,
}

impl Restoring {
    /// Returns `None` if no store begins like this.
    pub(in crate::paxos) fn begin(first: &Piece) -> Option<Self> {
        let Piece::Beginning(first) = *first else { return None };
        let Beginning { revision, compacted, limits, time_us, ticks, last_tick } = first;
        // No store gets so far, and a number at its end could not rise any more.
        if [revision.get(), time_us, ticks].iter().any(|number| *number > u64::MAX / 2) {
            return None;
        }
        let versions = versions::Restoring::new(revision, compacted)?;
        Some(Self { limits, leases: Leases::at(time_us, ticks, last_tick), versions })
    }

    /// Returns `None` if no store can have this.
    pub(in crate::paxos) fn add(&mut self, piece: Piece) -> Option<()> {
        match piece {
            Piece::Beginning(_) => None,
            Piece::Leases(leases) => leases.into_iter().try_for_each(|it| self.add_lease(it)),
            Piece::Entries(entries) => {
                entries.into_iter().try_for_each(|entry| self.versions.add(entry))
            }
        }
    }

    fn add_lease(&mut self, LeaseState { id, ttl, ends_us, begins }: LeaseState) -> Option<()> {
        if ttl > TTL_MAX || ends_us.is_some() && begins > 0 {
            return None;
        }
        if ends_us.is_some() || !planted(Bug::ForgetNewLeases) {
            let due = ends_us.map_or(Due::Tick(begins), Due::Time);
            self.leases.set(id, Lease { ttl, due });
        }
        Some(())
    }

    /// The store, if all of it was there.
    pub(in crate::paxos) fn finish(self) -> Option<Store> {
        let Self { limits, mut leases, versions } = self;
        let versions = versions.finish()?;
        for entry in versions.newest().filter(|entry| entry.head().lease.is_some()) {
            leases.attach(entry.key(), None, entry.head().lease);
        }
        Some(Store { versions, leases, limits })
    }
}

/// Everything after `last`, or all.
pub(super) fn after<T: ?Sized>(last: Option<&T>) -> (Bound<&T>, Bound<&T>) {
    (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

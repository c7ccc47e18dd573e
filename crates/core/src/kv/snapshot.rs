//! Splits the key-value store into pieces for a snapshot, and rebuilds it from them.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::{fmt, iter, mem};

use super::leases::{Countdown, Lease, Leases};
use super::users::{Login, Removals, Table, Users};
use super::versions;
use super::{Attribution, Author, Entry, LeaseId, Limits, Quota, Store, TTL_SECONDS_MAX, Tick};
use crate::types::Revision;
use crate::types::planted::{Bug, planted};

/// A snapshot is written in pieces. A piece with key entries ends once they take this many bytes.
const TARGET_PIECE_BYTES: usize = 256 << 10;

/// The maximum number of leases in one piece of a snapshot.
const LEASES_PER_PIECE_MAX: usize = 4096;

/// One part of a store's snapshot. The first piece is a `Beginning`, and the others must be
/// restored in the order in which they were produced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    Beginning(Beginning),
    /// The store's quota. Snapshots have this piece from format version 7 on.
    Quota(Quota),
    /// Marks a store whose cluster id derives from the first epoch, and not from the cluster's
    /// name. This variant, `Users` and `Logins` exist from format version 8 on.
    OwnId,
    Users(Arc<Table>),
    Logins(Vec<Login>),
    Leases(Vec<LeaseState>),
    /// The next versions of keys. These pieces hold first the versions from before the compacted
    /// revision, one for each key, and then the changes of each later revision.
    Entries(Vec<Entry>),
    /// Like `Entries`, followed by the author of each entry. It takes the place of `Entries` if any
    /// of the authors is known, and so exists from format version 11 on.
    AuthoredEntries(Vec<Entry>, Vec<Author>),
    /// Tokens that were removed from the token files. Exists from format version 12 on.
    Removals(Removals),
}

/// The first piece of a snapshot, with the scalar fields of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Beginning {
    /// The newest revision.
    pub(crate) revision: Revision,
    /// The first revision that can be read.
    pub(crate) compacted: Revision,
    /// The size limits of the store.
    pub(crate) limits: Limits,
    /// The time of the replicated lease clock, in microseconds.
    pub(crate) time_us: u64,
    /// How many ticks of the lease clock have been accepted.
    pub(crate) ticks: u64,
    /// The last accepted tick of the lease clock, with its clock reading.
    pub(crate) last_tick: Option<Tick>,
}

/// A lease in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseState {
    pub(crate) id: LeaseId,
    /// The time to live that the lease was granted with, in seconds.
    pub(crate) ttl: u64,
    /// When the lease expires on the replicated lease clock, in microseconds. `None` if its
    /// countdown has not started yet.
    pub(crate) ends_us: Option<u64>,
    /// The number of the lease clock's tick at which the lease's countdown starts. 0 if it has
    /// started.
    pub(crate) begins: u64,
}

/// An iterator over the pieces of a store. It owns a cheap clone of the store, so the original can
/// change meanwhile.
///
/// The bounds keep the auto traits of the public type `Learner`, which contains this type.
pub(crate) struct Pieces(
    Box<dyn Iterator<Item = Piece> + Send + Sync + UnwindSafe + RefUnwindSafe>,
);

impl Store {
    /// Returns the whole contents of the store, piece by piece.
    pub(crate) fn pieces(&self) -> Pieces {
        let leases = self.leases.clone();
        let mut last = None;
        let leases = iter::from_fn(move || {
            let states: Vec<_> = leases
                .leases_after(last)
                .take(LEASES_PER_PIECE_MAX)
                .map(|(id, lease)| lease_snapshot_state(id, lease))
                .collect();
            last = Some(states.last()?.id);
            Some(Piece::Leases(states))
        });
        let mut entries = self.versions.clone().into_entries();
        let entries = iter::from_fn(move || next_entries_piece(&mut entries));
        let beginning = iter::once(Piece::Beginning(self.beginning()));
        let head = beginning.chain(self.quota.map(Piece::Quota)).chain(self.users.pieces());
        let head = head.chain(self.has_own_id.then_some(Piece::OwnId));
        let head = head.chain(self.users.removal_pieces());
        Pieces(Box::new(head.chain(leases).chain(entries)))
    }

    /// Returns the first piece of a snapshot of this store, which has its scalar fields.
    pub(crate) fn beginning(&self) -> Beginning {
        let Self {
            versions,
            leases,
            limits,
            quota: _,
            users: _,
            has_own_id: _,
            imported_through: _,
            only_renews: _,
        } = self;
        Beginning {
            revision: versions.revision(),
            compacted: versions.compacted(),
            limits: *limits,
            time_us: leases.time_us,
            ticks: leases.ticks,
            last_tick: leases.last_tick,
        }
    }
}

impl Iterator for Pieces {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        self.0.next()
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pieces")
    }
}

/// Collects the next entries into one piece. Returns `None` when no entry is left.
fn next_entries_piece(entries: &mut impl Iterator<Item = Entry>) -> Option<Piece> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    while bytes < TARGET_PIECE_BYTES
        && let Some(entry) = entries.next()
    {
        bytes += entry.bytes();
        taken.push(entry);
    }
    if taken.iter().any(|entry| entry.author().is_known()) {
        let authors = taken.iter().map(|entry| entry.author().clone()).collect();
        return Some(Piece::AuthoredEntries(taken, authors));
    }
    (!taken.is_empty()).then_some(Piece::Entries(taken))
}

fn lease_snapshot_state(id: LeaseId, lease: &Lease) -> LeaseState {
    let (ends_us, begins) = match lease.countdown {
        Countdown::StartsAtTick(number) => (None, number),
        Countdown::EndsAtUs(at) => (Some(at), 0),
    };
    LeaseState { id, ttl: lease.ttl, ends_us, begins }
}

/// A store that is being rebuilt from a snapshot. Call `begin` with the first piece, `add` with
/// each further piece in order, and then `finish`.
#[derive(Debug)]
pub(crate) struct Restoring {
    /// The size limits of the store.
    limits: Limits,
    /// The store's size quota, if the snapshot has had one so far.
    quota: Option<Quota>,
    /// The users, roles and logins that were restored so far.
    users: Users,
    /// Whether the cluster id derives from the first epoch, and not from the cluster's name.
    has_own_id: bool,
    /// The leases that were restored so far, with the lease clock.
    leases: Leases,
    /// Rebuilds the keys and their history from the entries that were added so far.
    versions: versions::Restoring,
}

impl Restoring {
    /// Starts with the first piece of a snapshot. Returns `None` if that is not a valid
    /// `Beginning`.
    pub(crate) fn begin(first: &Piece) -> Option<Self> {
        let Piece::Beginning(first) = *first else { return None };
        let Beginning { revision, compacted, limits, time_us, ticks, last_tick } = first;
        // No real store has counters this high, and they could overflow later.
        if [revision.get(), time_us, ticks].iter().any(|number| *number > u64::MAX / 2) {
            return None;
        }
        let versions = versions::Restoring::new(revision, compacted)?;
        let leases = Leases::with_time(time_us, ticks, last_tick);
        Some(Self {
            limits,
            quota: None,
            users: Users::default(),
            has_own_id: false,
            leases,
            versions,
        })
    }

    /// Adds the next piece. Returns `None` if the piece is invalid, or repeats one that may occur
    /// only once.
    pub(crate) fn add(&mut self, piece: Piece) -> Option<()> {
        match piece {
            Piece::Beginning(_) => None,
            Piece::Quota(quota) => self.quota.replace(quota).is_none().then_some(()),
            Piece::OwnId => (!mem::replace(&mut self.has_own_id, true)).then_some(()),
            Piece::Users(table) => self.users.restore_table(&table),
            Piece::Logins(logins) => self.users.restore_logins(logins),
            Piece::Removals(removals) => self.users.restore_removals(&removals),
            Piece::Leases(leases) => leases.into_iter().try_for_each(|lease| self.add_lease(lease)),
            Piece::Entries(entries) => {
                entries.into_iter().try_for_each(|entry| self.versions.add(entry))
            }
            Piece::AuthoredEntries(entries, authors) => self.add_with_authors(entries, &authors),
        }
    }

    fn add_with_authors(&mut self, entries: Vec<Entry>, authors: &[Author]) -> Option<()> {
        if entries.len() != authors.len() {
            return None;
        }
        let mut previous_time_ms = 0;
        for (entry, author) in entries.into_iter().zip(authors) {
            let mut time_ms = author.time_ms().unwrap_or(0);
            if planted(Bug::ShiftAuthorTimes) {
                mem::swap(&mut time_ms, &mut previous_time_ms);
            }
            let attribution = Attribution { time_ms, signature: author.signature() };
            self.versions.add_with_author(entry, attribution)?;
        }
        Some(())
    }

    fn add_lease(&mut self, LeaseState { id, ttl, ends_us, begins }: LeaseState) -> Option<()> {
        if ttl > TTL_SECONDS_MAX || ends_us.is_some() && begins > 0 {
            return None;
        }
        if ends_us.is_some() || !planted(Bug::ForgetNewLeases) {
            let countdown = ends_us.map_or(Countdown::StartsAtTick(begins), Countdown::EndsAtUs);
            self.leases.insert_or_replace(id, Lease { ttl, countdown });
        }
        Some(())
    }

    /// Returns the rebuilt store, or `None` if the changes of its last revision are invalid.
    pub(crate) fn finish(self) -> Option<Store> {
        let Self { limits, quota, users, has_own_id, mut leases, versions } = self;
        let versions = versions.finish()?;
        // A snapshot does not list the keys of each lease, because every entry names its lease.
        for entry in versions.newest().filter(|entry| entry.head().lease.is_some()) {
            leases.reassign_key(entry.key(), None, entry.head().lease);
        }
        Some(Store { versions, leases, limits, quota, users, has_own_id, ..Store::default() })
    }
}

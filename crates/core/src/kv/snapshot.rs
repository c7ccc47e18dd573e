//! Splits the key-value store into pieces for a snapshot, and rebuilds it from them.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::{fmt, iter, mem};

use super::leases::{Due, Lease, Leases};
use super::users::{Login, Table, Users};
use super::versions;
use super::{Entry, LeaseId, Limits, Quota, Store, TTL_MAX, Tick};
use crate::types::{Bug, Revision, planted};

/// A piece ends when its entries take so many bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The most leases in a piece.
const PIECE_LEASES: usize = 4096;

/// A part of a store. The first one is a beginning, and the order of the others does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    Beginning(Beginning),
    /// From format version 7 on.
    Quota(Quota),
    /// These three from format version 8 on.
    OwnId,
    Users(Arc<Table>),
    Logins(Vec<Login>),
    Leases(Vec<LeaseState>),
    /// First the versions from before the compacted revision, one for each key. Then the changes of
    /// each later revision.
    Entries(Vec<Entry>),
}

/// What a store has once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Beginning {
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) limits: Limits,
    pub(crate) time_us: u64,
    pub(crate) ticks: u64,
    pub(crate) last_tick: Option<Tick>,
}

/// A lease in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseState {
    pub(crate) id: LeaseId,
    pub(crate) ttl: u64,
    /// When the lease ends. Absent if its time has not begun yet.
    pub(crate) ends_us: Option<u64>,
    /// The number of the tick with which its time begins. 0 if it has begun.
    pub(crate) begins: u64,
}

/// The pieces of a store. It has its own copy of the store, which shares the memory of the first
/// one. So that one can change meanwhile. A learner holds it, and must keep its auto traits.
pub(crate) struct Pieces(
    Box<dyn Iterator<Item = Piece> + Send + Sync + UnwindSafe + RefUnwindSafe>,
);

impl Store {
    /// All that the store contains.
    pub(crate) fn pieces(&self) -> Pieces {
        let (leases, mut last) = (self.leases.clone(), None);
        let leases = iter::from_fn(move || {
            let states: Vec<_> = leases.after(last).take(PIECE_LEASES).map(state_of).collect();
            last = Some(states.last()?.id);
            Some(Piece::Leases(states))
        });
        let mut entries = self.versions.clone().into_entries();
        let entries = iter::from_fn(move || next_piece(&mut entries));
        let beginning = iter::once(Piece::Beginning(self.beginning()));
        let head = beginning.chain(self.quota.map(Piece::Quota)).chain(self.users.pieces());
        let head = head.chain(self.has_own_id.then_some(Piece::OwnId));
        Pieces(Box::new(head.chain(leases).chain(entries)))
    }

    pub(crate) fn beginning(&self) -> Beginning {
        let Self { versions, leases, limits, quota: _, users: _, has_own_id: _, only_renews: _ } =
            self;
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
        self.0.next()
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pieces")
    }
}

/// Takes as many entries as a piece has.
fn next_piece(entries: &mut impl Iterator<Item = Entry>) -> Option<Piece> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while bytes < PIECE_BYTES
        && let Some(entry) = entries.next()
    {
        bytes += entry.bytes();
        taken.push(entry);
    }
    (!taken.is_empty()).then_some(Piece::Entries(taken))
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
pub(crate) struct Restoring {
    limits: Limits,
    quota: Option<Quota>,
    users: Users,
    has_own_id: bool,
    leases: Leases,
    versions: versions::Restoring,
}

impl Restoring {
    /// Returns `None` if no store begins like this.
    pub(crate) fn begin(first: &Piece) -> Option<Self> {
        let Piece::Beginning(first) = *first else { return None };
        let Beginning { revision, compacted, limits, time_us, ticks, last_tick } = first;
        // No store gets so far, and a number at its end could not rise any more.
        if [revision.get(), time_us, ticks].iter().any(|number| *number > u64::MAX / 2) {
            return None;
        }
        let versions = versions::Restoring::new(revision, compacted)?;
        let leases = Leases::at(time_us, ticks, last_tick);
        Some(Self {
            limits,
            quota: None,
            users: Users::default(),
            has_own_id: false,
            leases,
            versions,
        })
    }

    /// Returns `None` if no store can have this.
    pub(crate) fn add(&mut self, piece: Piece) -> Option<()> {
        match piece {
            Piece::Beginning(_) => None,
            Piece::Quota(quota) => self.quota.replace(quota).is_none().then_some(()),
            Piece::OwnId => (!mem::replace(&mut self.has_own_id, true)).then_some(()),
            Piece::Users(table) => self.users.restore_table(&table),
            Piece::Logins(logins) => self.users.restore_logins(logins),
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
    pub(crate) fn finish(self) -> Option<Store> {
        let Self { limits, quota, users, has_own_id, mut leases, versions } = self;
        let versions = versions.finish()?;
        for entry in versions.newest().filter(|entry| entry.head().lease.is_some()) {
            leases.attach(entry.key(), None, entry.head().lease);
        }
        Some(Store { versions, leases, limits, quota, users, has_own_id, only_renews: false })
    }
}

//! The events of a watch. They can be read from the history, so any learner can resume any watch.

use std::collections::BTreeMap;

use super::versions::Versions;
use super::{Entry, KeyRange, Refusal};
use crate::types::Revision;
use crate::types::planted::{Bug, planted};

/// The maximum number of revisions that one read of events visits. This bounds the work for a watch
/// whose keys rarely change, and the next call continues from there.
const REVISIONS_PER_READ_MAX: usize = 10_000;

/// A filter that selects the events of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    /// The keys to watch.
    pub keys: KeyRange,
    /// Whether the watch reports puts.
    pub puts: bool,
    /// Whether the watch reports deletions.
    pub deletions: bool,
    /// Whether each event contains the previous version of its key, unless that is compacted.
    pub with_previous: bool,
}

/// A key was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The new version, or the deletion.
    pub entry: Entry,
    /// The version of the key before this revision. `None` for the event that creates the key.
    pub previous: Option<Entry>,
}

/// Everything that one revision has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// The revision.
    pub revision: Revision,
    /// The revision's events with their previous versions, in the order in which they happened.
    pub events: Vec<Event>,
}

impl Changes {
    /// Collects the `events` of `revision`, each of which has the version that it has replaced. If
    /// the revision has itself put that version, the event gets the one from before the revision.
    pub(super) fn new(revision: Revision, mut events: Vec<Event>) -> Self {
        let replaced = events.iter().filter_map(|event| event.previous.as_ref());
        let own = replaced.filter(|version| version.modified() == revision);
        let mut originals: BTreeMap<_, _> = own.map(|it| (it.key().clone(), None)).collect();
        for Event { entry, previous } in &mut events {
            let Some(original) = originals.get_mut(entry.key()) else { continue };
            let original = original.get_or_insert_with(|| previous.clone());
            if entry.is_deletion() {
                previous.clone_from(original);
            }
        }
        Self { revision, events }
    }
}

/// The next events of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Events {
    /// The events, in the order in which they happened. A revision is never split.
    pub events: Vec<Event>,
    /// The revision from which the next read continues.
    pub next: Revision,
    /// The watch has now received all its events up to and including this revision. `None` if the
    /// watch begins at a future revision.
    pub through: Option<Revision>,
}

impl Events {
    /// No events; the watch continues at `next`.
    #[must_use]
    pub const fn none(next: Revision) -> Self {
        Self { events: Vec::new(), next, through: None }
    }

    /// The memory that the events take, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.events.iter().map(Event::bytes).sum()
    }
}

impl Watch {
    /// All events of `keys`.
    #[must_use]
    pub const fn of(keys: KeyRange) -> Self {
        Self { keys, puts: true, deletions: true, with_previous: false }
    }

    /// Whether the version `entry` is an event of this watch.
    #[must_use]
    pub fn wants(&self, entry: &Entry) -> bool {
        let is_wanted = if entry.is_deletion() { self.deletions } else { self.puts };
        is_wanted && self.keys.contains(entry.key().as_bytes())
    }

    /// Returns a copy of the event for this watch, with the previous version only if the watch
    /// requests it.
    pub(crate) fn event_for_caller(&self, Event { entry, previous }: &Event) -> Event {
        let previous = previous.as_ref().filter(|_| self.with_previous);
        Event { entry: entry.clone(), previous: previous.cloned() }
    }

    /// Reads the events of the revisions from `from` on, until they have `bytes_max` bytes. At
    /// least one revision is read completely, if there is one.
    pub(super) fn read(
        &self,
        versions: &Versions,
        from: Revision,
        bytes_max: usize,
    ) -> Result<Events, Refusal> {
        if from < versions.compacted() {
            return Err(Refusal::Compacted);
        }
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut next = from.max(versions.revision().next());
        for (revisions_read, (revision, changes)) in versions.changes_from(from).enumerate() {
            let wanted: Vec<Event> = changes
                .iter()
                .filter(|entry| self.wants(entry))
                .map(|entry| self.event_for_entry(versions, entry))
                .collect();
            bytes += wanted.iter().map(Event::bytes).sum::<usize>();
            if planted(Bug::SplitRevision) && bytes > bytes_max {
                events.extend(wanted.into_iter().take(1));
                next = revision.next();
                break;
            }
            if revisions_read == REVISIONS_PER_READ_MAX || bytes > bytes_max && !events.is_empty() {
                next = revision;
                break;
            }
            events.extend(wanted);
        }
        let through = Some(next.previous()).filter(|through| *through <= versions.revision());
        Ok(Events { events, next, through })
    }

    fn event_for_entry(&self, versions: &Versions, entry: &Entry) -> Event {
        let previous = if self.with_previous { versions.previous(entry) } else { None };
        Event { entry: entry.clone(), previous: previous.cloned() }
    }
}

impl Event {
    /// The memory that the event takes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entry.bytes() + self.previous.as_ref().map_or(0, Entry::bytes)
    }
}

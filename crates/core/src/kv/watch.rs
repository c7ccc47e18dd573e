//! Watches: events are read off the history, so any learner can continue any watch.

use super::versions::Versions;
use super::{Entry, KeyRange, Refusal};
use crate::types::{Bug, Revision, planted};

/// The most revisions that one call looks at. A watch of a key that rarely changes continues with
/// the next call.
const REVISIONS_MAX: usize = 10_000;

/// What a watch wants to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    /// The keys.
    pub keys: KeyRange,
    /// Whether writes are events.
    pub puts: bool,
    /// Whether deletions are events.
    pub deletions: bool,
    /// Whether an event contains the version before. It does not if that one is compacted.
    pub with_previous: bool,
}

/// A key was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The new version, or the deletion.
    pub entry: Entry,
    /// The version before.
    pub previous: Option<Entry>,
}

/// Everything that one revision has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// The revision.
    pub revision: Revision,
    /// Its events with their previous versions, in the order in which they happened.
    pub events: Vec<Event>,
}

/// The next events of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Events {
    /// The events, in the order in which they happened. All of a revision or none.
    pub events: Vec<Event>,
    /// Where the watch continues.
    pub next: Revision,
    /// Every event through this revision is delivered. `None` if the watch begins in the future.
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

    /// An event as this watch gets it: with the previous version only if it has asked for that.
    pub(crate) fn view(&self, Event { entry, previous }: &Event) -> Event {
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
        let (mut events, mut bytes) = (Vec::new(), 0);
        let mut next = from.max(versions.revision().next());
        for (number, (revision, changes)) in versions.changes_from(from).enumerate() {
            let wanted: Vec<Event> = changes
                .iter()
                .filter(|entry| self.wants(entry))
                .map(|entry| self.event(versions, entry))
                .collect();
            bytes += wanted.iter().map(Event::bytes).sum::<usize>();
            if planted(Bug::SplitRevision) && bytes > bytes_max {
                events.extend(wanted.into_iter().take(1));
                next = revision.next();
                break;
            }
            if number == REVISIONS_MAX || bytes > bytes_max && !events.is_empty() {
                next = revision;
                break;
            }
            events.extend(wanted);
        }
        let through = Some(next.previous()).filter(|through| *through <= versions.revision());
        Ok(Events { events, next, through })
    }

    fn event(&self, versions: &Versions, entry: &Entry) -> Event {
        let previous = if self.with_previous { versions.previous(entry) } else { None };
        Event { entry: entry.clone(), previous: previous.cloned() }
    }
}

impl Event {
    /// The memory that it takes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entry.bytes() + self.previous.as_ref().map_or(0, Entry::bytes)
    }
}

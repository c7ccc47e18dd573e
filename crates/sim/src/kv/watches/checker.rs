//! The rules for what the caller of one stream is told. The [`Model`] knows the right events.

use std::collections::BTreeMap;

use paxosd_core::kv::{Event, Watch};
use paxosd_core::types::Revision;
use paxosd_core::watch::client::{Notice, Reason};
use paxosd_core::watch::{Assembler, Piece, WatchId};

use crate::kv::judge::{Broken, check};
use crate::kv::model::Model;

const EVERY_EVENT: &str = "a watch gets every event once, in order";
const LIFE: &str = "a watch begins and ends as its caller asks";
const NO_OVERTAKING: &str = "progress overtakes no event";
const ONE_REVISION: &str = "nothing comes between the pieces of a revision";

/// A watch, as its caller knows it.
#[derive(Debug)]
struct Watched {
    watch: Watch,
    start: Option<Revision>,
    /// What had been answered when the caller asked for it.
    answered: Revision,
    /// The first revision that it has not been told of. Absent until it has begun.
    next: Option<Revision>,
    is_canceled: bool,
    /// What its hub has said last. No caller sees this.
    is_current: bool,
}

/// A revision that arrives in pieces.
#[derive(Debug)]
struct Unfinished {
    id: WatchId,
    /// Its first piece.
    begin: Piece,
    was_current: bool,
    assembler: Assembler,
    events: Vec<Event>,
}

/// Checks one stream.
#[derive(Debug)]
pub(super) struct Checker {
    needs_leader: bool,
    watches: BTreeMap<WatchId, Watched>,
    /// The highest revision in any notice.
    told: Revision,
    /// The caller waits for a progress of at least this revision.
    awaited: Option<Revision>,
    /// The same for its first request. Answers to later ones can be those to earlier ones.
    first_awaited: Option<Revision>,
    unfinished: Option<Unfinished>,
}

impl Checker {
    pub(super) const fn new(needs_leader: bool) -> Self {
        Self {
            needs_leader,
            watches: BTreeMap::new(),
            told: Revision::ZERO,
            awaited: None,
            first_awaited: None,
            unfinished: None,
        }
    }

    pub(super) fn watches(&self) -> impl Iterator<Item = WatchId> {
        self.watches.keys().copied()
    }

    pub(super) fn on_create(
        &mut self,
        id: WatchId,
        watch: Watch,
        start: Option<Revision>,
        answered: Revision,
    ) {
        let (next, is_canceled, is_current) = (None, false, false);
        self.watches.insert(id, Watched { watch, start, answered, next, is_canceled, is_current });
    }

    pub(super) fn on_cancel(&mut self, id: WatchId) {
        self.watches.entry(id).and_modify(|watched| watched.is_canceled = true);
    }

    pub(super) fn on_ask_progress(&mut self, least: Revision) {
        self.awaited = self.awaited.max(Some(least));
        self.first_awaited.get_or_insert(least);
    }

    pub(super) fn set_current(&mut self, id: WatchId, is_current: bool) {
        self.watches.entry(id).and_modify(|watched| watched.is_current = is_current);
    }

    pub(super) fn on_notice(&mut self, notice: Notice, model: &Model) -> Result<(), Broken> {
        let is_inside = self.unfinished.is_some();
        let may_be_inside = matches!(notice, Notice::Piece(..) | Notice::Ended(_));
        check(!is_inside || may_be_inside, ONE_REVISION, || format!("{notice:?}"))?;
        match notice {
            Notice::Created(id, revision) => self.on_created(id, revision, model),
            Notice::Events(id, events) => {
                let is_current = self.begun(id)?.0.is_current;
                self.on_events(id, events, is_current, model)
            }
            Notice::Piece(id, piece) => self.on_piece(id, piece, model),
            Notice::Quiet(id, revision) => {
                self.told = self.told.max(revision);
                let (watched, next) = self.begun(id)?;
                check(revision.next() >= next, "progress never falls", || {
                    format!("{id:?} is told {revision}, and was before {next} already")
                })?;
                watched.pass(revision, model)
            }
            Notice::Progress(revision) => self.on_progress(revision, model),
            Notice::Canceled(id, revision) => {
                self.begun(id)?.0.check_header(revision, model)?;
                check(self.begun(id)?.0.is_canceled, LIFE, || format!("{id:?} is canceled"))?;
                self.watches.remove(&id);
                Ok(())
            }
            Notice::Compacted { id, revision, oldest } => {
                let (watched, next) = self.begun(id)?;
                watched.check_header(revision, model)?;
                let holds = !watched.is_current && next < oldest && oldest <= model.compacted;
                check(holds, "only a watch that is catching up ends as compacted", || {
                    format!("{watched:?} is told that the history begins at {oldest}")
                })?;
                self.watches.remove(&id);
                Ok(())
            }
            Notice::Ended(reason) => {
                let holds = if reason == Reason::NoLeader { self.needs_leader } else { is_inside };
                check(holds, "a stream ends only for a reason", || format!("{reason:?}"))
            }
        }
    }

    /// Something that the caller still waits for.
    pub(super) fn missing(&self, model: &Model) -> Option<String> {
        let of_watches = self.watches.iter().find_map(|(id, watched)| {
            let missing = match watched.next {
                None => "the beginning".to_owned(),
                Some(_) if watched.is_canceled => "the end".to_owned(),
                Some(_) => format!("revision {}", watched.due(model)?.0),
            };
            Some(format!("{missing} of watch {}", id.number))
        });
        let can_progress = || self.watches.values().all(|it| it.has_started(model.revision()));
        of_watches.or_else(|| (self.awaited.is_some() && can_progress()).then(|| "progress".into()))
    }

    fn on_created(&mut self, id: WatchId, revision: Revision, model: &Model) -> Result<(), Broken> {
        self.told = self.told.max(revision);
        let first = self.watches.iter_mut().find(|(_, watched)| watched.next.is_none());
        let Some((_, watched)) = first.filter(|(first, _)| **first == id) else {
            return Err((LIFE, format!("{id:?} begins twice, or out of turn")));
        };
        watched.next = Some(watched.start.unwrap_or(revision.next()));
        watched.check_header(revision, model)
    }

    fn on_events(
        &mut self,
        id: WatchId,
        mut events: Vec<Event>,
        was_current: bool,
        model: &Model,
    ) -> Result<(), Broken> {
        let (watched, _) = self.begun(id)?;
        let (revision, mut expected) = watched.due(model).unwrap_or_default();
        // The model has the events of a revision in the order of their keys.
        events.sort_by(|one, other| one.entry.key().cmp(other.entry.key()));
        let may_lack_previous = !was_current && revision <= model.compacted;
        if may_lack_previous && events.iter().all(|event| event.previous.is_none()) {
            for event in &mut expected {
                event.previous = None;
            }
        }
        check(!events.is_empty() && events == expected, EVERY_EVENT, || {
            format!("{watched:?} gets {events:?}; the model has {expected:?}")
        })?;
        watched.next = Some(revision.next());
        self.told = self.told.max(revision);
        Ok(())
    }

    fn on_piece(&mut self, id: WatchId, piece: Piece, model: &Model) -> Result<(), Broken> {
        let is_first = matches!(piece, Piece::Begin { .. });
        let expected = (!is_first).then_some(id);
        let holds = self.unfinished.as_ref().map(|it| it.id) == expected;
        check(holds, ONE_REVISION, || format!("{id:?} gets {piece:?}"))?;
        let Some(mut unfinished) = self.unfinished.take() else {
            let was_current = self.begun(id)?.0.is_current;
            let (assembler, events) = (Assembler::default(), Vec::new());
            self.unfinished = Some(Unfinished { id, begin: piece, was_current, assembler, events });
            return Ok(());
        };
        if piece != Piece::End {
            unfinished.events.extend(unfinished.assembler.push(piece));
            self.unfinished = Some(unfinished);
            return Ok(());
        }
        let Unfinished { begin, was_current, events, .. } = unfinished;
        let revision = events.first().map_or(Revision::ZERO, |event| event.entry.modified());
        let encoded_len = events.iter().map(Event::bytes).sum::<usize>().try_into().unwrap_or(0);
        check(begin == Piece::Begin { revision, encoded_len }, EVERY_EVENT, || {
            format!("{begin:?} is followed by {events:?}")
        })?;
        self.on_events(id, events, was_current, model)
    }

    fn on_progress(&mut self, revision: Revision, model: &Model) -> Result<(), Broken> {
        check(revision >= self.told, "progress never falls", || {
            format!("progress is {revision}, after a notice with {}", self.told)
        })?;
        check(Some(revision) >= self.first_awaited, "progress covers answered writes", || {
            format!("progress is {revision}, and {:?} was answered", self.first_awaited)
        })?;
        self.told = revision;
        self.awaited.take_if(|awaited| *awaited <= revision);
        for watched in self.watches.values_mut().filter(|watched| watched.next.is_some()) {
            check(watched.has_started(revision), "progress is not below a watch's start", || {
                format!("progress is {revision} with {watched:?}")
            })?;
            watched.pass(revision, model)?;
        }
        Ok(())
    }

    /// A watch that has begun and not ended, with its position.
    fn begun(&mut self, id: WatchId) -> Result<(&mut Watched, Revision), Broken> {
        let begun = self.watches.get_mut(&id).and_then(|it| it.next.map(|next| (it, next)));
        begun.ok_or_else(|| (LIFE, format!("{id:?} has not begun, or has ended")))
    }
}

impl Watched {
    /// The next revision that it has to get, with its events.
    fn due(&self, model: &Model) -> Option<(Revision, Vec<Event>)> {
        let Watch { keys, puts, deletions, with_previous } = &self.watch;
        model.events_from(self.next?).find_map(|(revision, events)| {
            let wanted = events.iter().filter(|Event { entry, .. }| {
                keys.contains(entry.key().as_bytes())
                    && if entry.is_deletion() { *deletions } else { *puts }
            });
            let wanted = wanted.cloned().map(|Event { entry, previous }| Event {
                entry,
                previous: previous.filter(|_| *with_previous),
            });
            Some((revision, wanted.collect::<Vec<_>>())).filter(|(_, wanted)| !wanted.is_empty())
        })
    }

    /// It begins or ends, and is told that the keys have `revision`.
    fn check_header(&self, revision: Revision, model: &Model) -> Result<(), Broken> {
        let holds = (self.answered..=model.revision()).contains(&revision);
        check(holds, "a watch begins and ends above answered writes", || {
            format!("{self:?} is told {revision}; the keys have {}", model.revision())
        })
    }

    /// Whether it wants the revision after `revision`.
    fn has_started(&self, revision: Revision) -> bool {
        self.start.is_none_or(|start| start <= revision.next())
    }

    /// It is told that it has had everything through `revision`.
    fn pass(&mut self, revision: Revision, model: &Model) -> Result<(), Broken> {
        let due = self.due(model).map_or(model.revision().next(), |(due, _)| due);
        check(revision < due, NO_OVERTAKING, || format!("{self:?} lacks {due} at {revision}"))?;
        self.next = self.next.max(Some(revision.next()));
        Ok(())
    }
}

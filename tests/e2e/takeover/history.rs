//! Checks what clients have seen during a takeover against the history of the store afterwards.

use std::collections::BTreeMap;
use std::time::Instant;

use super::client::{Event, SeenTerm};

/// The prefix of the keys that only a user without the permission tries to change.
pub(super) const PROTECTED: &str = "load/protected/";

/// The key that transactions increment, each after comparing the previous value.
pub(super) const COUNTER: &str = "load/counter";

/// A change that the store has confirmed to a client.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) event: Event,
    pub(super) confirmed: Instant,
}

/// A time in which a client has held the lock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hold {
    /// When the client learned that it has the lock.
    pub(super) acquired: Instant,
    /// When the client began to release the lock.
    pub(super) released: Instant,
    /// Whether the store had dropped the client's lock key before the release.
    pub(super) was_lost: bool,
}

/// What one or several clients have seen.
#[derive(Debug, Clone, Default)]
pub(super) struct Observations {
    pub(super) writes: Vec<Write>,
    /// The events that each watcher has received.
    pub(super) watches: Vec<Vec<Event>>,
    pub(super) holds: Vec<Hold>,
    pub(super) terms: Vec<SeenTerm>,
}

/// Everything that is known about one takeover.
#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) seen: Observations,
    /// A time at which all members of etcd had exited, and paxosd had not served yet.
    pub(super) cutover: Instant,
    /// The events since the clients began, as paxosd reports them at the end.
    pub(super) events: Vec<Event>,
    /// The keys that each member has at the end, as the events that have written them last.
    pub(super) final_keys: Vec<Vec<Event>>,
}

impl Observations {
    pub(super) fn merge(&mut self, other: Self) {
        self.writes.extend(other.writes);
        self.watches.extend(other.watches);
        self.holds.extend(other.holds);
        self.terms.extend(other.terms);
    }
}

impl History {
    /// Returns a description of the first violation of each guarantee.
    pub(super) fn violations(&self) -> Vec<String> {
        let violations = [
            self.lost_write(),
            self.wrong_final_key(),
            self.wrong_increment(),
            self.denied_write(),
            self.wrong_watch(),
            self.second_holder(),
            self.lower_term(),
        ];
        violations.into_iter().flatten().collect()
    }

    fn lost_write(&self) -> Option<String> {
        let is_lost = |write: &&Write| {
            let revision = write.event.revision;
            let first = self.events.partition_point(|event| event.revision < revision);
            let events = self.events[first..].iter();
            !events.take_while(|event| event.revision == revision).any(|it| *it == write.event)
        };
        let lost = self.seen.writes.iter().find(is_lost)?;
        Some(format!("a confirmed write is lost: {:?}", lost.event))
    }

    fn wrong_final_key(&self) -> Option<String> {
        let last: BTreeMap<_, _> = self.events.iter().map(|event| (&event.key, event)).collect();
        let expected: Vec<Event> =
            last.into_values().filter(|event| event.value.is_some()).cloned().collect();
        let difference = self.final_keys.iter().find_map(|keys| difference(keys, &expected))?;
        Some(format!("the keys of a member differ from the history: {difference}"))
    }

    fn wrong_increment(&self) -> Option<String> {
        let increments = self.events.iter().filter(|event| event.key == COUNTER);
        let mut numbered = increments.zip(1_u64..);
        let (event, _) = numbered.find(|(event, count)| event.value != Some(count.to_string()))?;
        Some(format!("a transaction has ignored its comparison: {event:?}"))
    }

    fn denied_write(&self) -> Option<String> {
        let event = self.events.iter().find(|event| event.key.starts_with(PROTECTED))?;
        Some(format!("a denied write appears: {event:?}"))
    }

    fn wrong_watch(&self) -> Option<String> {
        let difference = self.seen.watches.iter().find_map(|it| difference(it, &self.events))?;
        Some(format!("a watcher misses or repeats an event: {difference}"))
    }

    fn second_holder(&self) -> Option<String> {
        let mut holds = self.seen.holds.clone();
        holds.sort_by_key(|hold| hold.acquired);
        if let Some(hold) = holds.iter().find(|hold| hold.was_lost) {
            return Some(format!("a holder has lost the lock: {hold:?}"));
        }
        let pair = holds.windows(2).find(|pair| pair[1].acquired < pair[0].released)?;
        Some(format!("the lock has two holders: {pair:?}"))
    }

    fn lower_term(&self) -> Option<String> {
        let terms = || self.seen.terms.iter();
        let of_etcd = terms().filter(|it| it.received < self.cutover).map(|it| it.term).max()?;
        let of_paxosd = terms().filter(|it| it.sent > self.cutover).map(|it| it.term).min()?;
        (of_paxosd < of_etcd).then(|| format!("the term goes down from {of_etcd} to {of_paxosd}"))
    }
}

/// Describes the first place at which `found` differs from `expected`.
fn difference(found: &[Event], expected: &[Event]) -> Option<String> {
    let at = (0..found.len().max(expected.len())).find(|at| found.get(*at) != expected.get(*at))?;
    Some(format!("{:?} instead of {:?}", found.get(at), expected.get(at)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_check_reports_its_violation_and_no_other() {
        assert_eq!(correct_history().violations(), [""; 0]);
        assert_reports("a confirmed write is lost", |it| it.seen.writes[0].event.revision += 1);
        assert_reports("a confirmed write is lost", |it| it.seen.writes[0].event.value = None);
        assert_reports("the keys of a member differ", |it| it.final_keys[0].clear());
        assert_reports("a transaction has ignored", |it| append(it, event(5, COUNTER, Some("1"))));
        assert_reports("a denied write appears", |it| append(it, event(5, PROTECTED, None)));
        assert_reports("a watcher misses", |it| drop(it.seen.watches[0].remove(1)));
        assert_reports("a watcher misses", |it| it.seen.watches[0].truncate(2));
        assert_reports("or repeats", |it| it.seen.watches[0].insert(0, it.events[0].clone()));
        assert_reports("has lost the lock", |it| it.seen.holds[0].was_lost = true);
        assert_reports("two holders", |it| it.seen.holds[0].released = it.seen.holds[1].released);
        assert_reports("the term goes down", |it| it.seen.terms[1].term = 1);
    }

    fn assert_reports(wanted: &str, damage: impl FnOnce(&mut History)) {
        let mut history = correct_history();
        damage(&mut history);
        let violations = history.violations();
        assert!(violations.len() == 1 && violations[0].contains(wanted), "{violations:?}");
    }

    fn correct_history() -> History {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let hold = |from, to| Hold { acquired: at(from), released: at(to), was_lost: false };
        let term = |term, second| SeenTerm { term, sent: at(second), received: at(second) };
        let events =
            vec![event(2, "key", Some("x")), event(3, COUNTER, Some("1")), event(4, "key", None)];
        let seen = Observations {
            writes: vec![Write { event: events[0].clone(), confirmed: at(1) }],
            watches: vec![events.clone()],
            holds: vec![hold(1, 3), hold(4, 5)],
            terms: vec![term(2, 1), term(3, 3)],
        };
        History { seen, cutover: at(2), final_keys: vec![vec![events[1].clone()]], events }
    }

    /// Adds an event that the watcher has received, and that the member has applied.
    fn append(history: &mut History, event: Event) {
        if event.value.is_some() {
            history.final_keys[0] = vec![event.clone()];
        }
        history.seen.watches[0].push(event.clone());
        history.events.push(event);
    }

    fn event(revision: u64, key: &str, value: Option<&str>) -> Event {
        Event { revision, key: key.to_owned(), value: value.map(str::to_owned) }
    }
}

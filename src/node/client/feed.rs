//! Gets all changes of keys from a learner once, and passes them to the callers who watch them.
//!
//! A learner looks through all changes for each of its watches. So when many callers of this node
//! watch keys, the node watches all keys once, and passes each change on to those who want it.
//!
//! A watch subscribes when it has everything before the next shared event. A reader that falls
//! behind loses its subscription, and continues with a watch of its own.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::KvClient;
use super::watching::{SILENCE, Watched};
use crate::budget::{Budgets, Permit};
use crate::kv::{Event, Events, KeyRange, Watch};
use crate::types::Revision;

/// With fewer watches than this, none is shared: most changes would be sent here in vain.
const WATCHES_MIN: usize = 16;

/// Messages that a watch may leave unread before it loses its subscription.
const UNREAD_MAX: usize = 64;

/// How often a watch without events is told how far it is.
const PROGRESS: Duration = Duration::from_millis(500);

/// Watches that may wait until they are subscribed.
const ASKING_MAX: usize = 64;

/// The way to the shared events.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// How many watches there are, subscribed or not.
    watches: AtomicUsize,
    /// The way to the task. It starts when it is first needed.
    asks: OnceLock<mpsc::Sender<Ask>>,
}

/// A watch that wants to subscribe.
#[derive(Debug)]
struct Ask {
    watch: Watch,
    reply: oneshot::Sender<Subscription>,
}

/// All events of a watch from the revision `from` on.
#[derive(Debug)]
struct Subscription {
    from: Revision,
    messages: broadcast::Receiver<Arc<Unread>>,
}

/// The next events of a watch.
#[derive(Debug)]
struct Message {
    /// All events from this revision on are here, up to where `events` continues.
    from: Revision,
    /// The newest revision of the keys.
    revision: Revision,
    events: Events,
    permit: Option<Arc<Permit>>,
}

/// A message until all have read it, or until its group ends.
#[derive(Debug)]
struct Unread(Mutex<Option<Message>>);

impl Unread {
    fn lock(&self) -> MutexGuard<'_, Option<Message>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A watch as the feed sees it.
#[derive(Debug)]
pub(super) struct Subscriber {
    feed: Feed,
    state: State,
}

#[derive(Debug)]
enum State {
    Alone,
    Asked(oneshot::Receiver<Subscription>),
    Subscribed(Subscription),
}

impl Feed {
    /// Counts a watch, for as long as the subscriber lives.
    pub(super) fn subscriber(&self) -> Subscriber {
        self.0.watches.fetch_add(1, Ordering::Relaxed);
        Subscriber { feed: self.clone(), state: State::Alone }
    }

    fn asks(&self, client: &KvClient) -> &mpsc::Sender<Ask> {
        self.0.asks.get_or_init(|| {
            let (to, asks) = mpsc::channel(ASKING_MAX);
            client.shared.tracker.spawn(run(client.clone(), asks));
            to
        })
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.feed.0.watches.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Subscriber {
    /// Asks for a subscription, if that is worth it.
    pub(super) fn ask(&mut self, client: &KvClient, watch: &Watch) {
        let is_alone = matches!(self.state, State::Alone);
        if is_alone && self.feed.0.watches.load(Ordering::Relaxed) >= WATCHES_MIN {
            let (reply, asked) = oneshot::channel();
            // If too many ask at once, this one asks again later.
            if self.feed.asks(client).try_send(Ask { watch: watch.clone(), reply }).is_ok() {
                self.state = State::Asked(asked);
            }
        }
    }

    /// Whether the shared events continue a watch that has everything before `next`.
    pub(super) fn continues(&mut self, next: Revision) -> bool {
        if let State::Asked(asked) = &mut self.state {
            match asked.try_recv() {
                Ok(subscription) => self.state = State::Subscribed(subscription),
                Err(oneshot::error::TryRecvError::Closed) => self.state = State::Alone,
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
        }
        matches!(&self.state, State::Subscribed(subscription) if subscription.from <= next)
    }

    /// The next events for a watch that has everything before `next`. Returns `None` if the
    /// subscription has ended.
    pub(super) async fn next(&mut self, next: Revision) -> Option<Watched> {
        let State::Subscribed(Subscription { messages, .. }) = &mut self.state else { return None };
        // An error means that some messages were missed, or that there are no others.
        let watched = messages.recv().await.ok().and_then(|unread| {
            unread.lock().as_ref().filter(|it| it.from <= next).map(|it| it.after(next))
        });
        if watched.is_none() {
            self.state = State::Alone;
        }
        watched
    }
}

impl Message {
    /// The events that are new to a watch which has received everything before `next`.
    fn after(&self, next: Revision) -> Watched {
        let Events { events, next: end, through } = &self.events;
        let is_new = |event: &&Event| event.entry.modified() >= next;
        let events = Events {
            events: events.iter().filter(is_new).cloned().collect(),
            next: next.max(*end),
            // A watch from a future revision is not told of earlier ones.
            through: through.filter(|through| through.next() >= next),
        };
        Watched { revision: self.revision, events, permit: self.permit.clone() }
    }
}

/// Watches all keys while anybody subscribes.
async fn run(client: KvClient, mut asks: mpsc::Receiver<Ask>) {
    let closing = client.shared.closing.clone();
    let serve = async {
        while let Some(ask) = asks.recv().await {
            share(&client, ask, &mut asks).await;
        }
    };
    closing.run_until_cancelled(serve).await;
}

/// Shares one watch of all keys, until nobody needs it or it cannot continue.
async fn share(client: &KvClient, first: Ask, asks: &mut mpsc::Receiver<Ask>) {
    let all = Watch { with_previous: true, ..Watch::of(KeyRange::From(Bytes::from_static(b"\0"))) };
    let mut watching = client.watch_alone(&all, None);
    let (to, mut watched) = mpsc::channel(1);
    // On its own, so that nothing interrupts it.
    let mut reading = JoinSet::new();
    reading.spawn(async move {
        loop {
            // It may wait for memory that slow callers hold. Watches of their own need none for
            // short events.
            let Ok(next) = timeout(SILENCE, watching.next()).await else { return };
            let is_last = next.is_err();
            if to.send(next).await.is_err() || is_last {
                return;
            }
        }
    });
    let mut groups: Option<Groups> = None;
    let mut waiting = vec![first];
    loop {
        tokio::select! {
            Some(ask) = asks.recv(), if waiting.len() < ASKING_MAX => waiting.push(ask),
            next = watched.recv() => {
                let Some(Ok(Watched { revision, events, .. })) = next else { break };
                let bytes = events.bytes();
                // When this budget is used up, all subscriptions end.
                let budget = &Budgets::of_process().shared_events;
                let permit = budget.try_take(bytes).map(Arc::new);
                if permit.is_none() {
                    break;
                }
                match &mut groups {
                    Some(groups) => {
                        groups.pass_on(revision, events, permit.as_ref(), Instant::now());
                    }
                    None => groups = Some(Groups::from(events.next)),
                }
            }
        }
        if let Some(groups) = &mut groups {
            waiting.drain(..).for_each(|ask| groups.add(ask));
            if groups.is_empty() {
                break;
            }
        }
    }
}

/// Watches that want the same.
#[derive(Debug)]
struct Group {
    watch: Watch,
    /// Where the next message begins.
    from: Revision,
    /// Events of the next message.
    events: Vec<Event>,
    to: broadcast::Sender<Arc<Unread>>,
    /// The messages that may still wait in `to`.
    sent: VecDeque<Weak<Unread>>,
}

impl Drop for Group {
    /// A caller that does not read must not keep the memory that the next groups need.
    fn drop(&mut self) {
        for unread in self.sent.iter().filter_map(Weak::upgrade) {
            unread.lock().take();
        }
    }
}

/// All subscriptions.
#[derive(Debug)]
struct Groups {
    /// Those for a single key.
    single: BTreeMap<Bytes, Vec<Group>>,
    /// The others.
    ranges: Vec<Group>,
    /// Where the shared watch continues.
    next: Revision,
    told_at: Instant,
}

impl Groups {
    fn from(next: Revision) -> Self {
        Self { single: BTreeMap::new(), ranges: Vec::new(), next, told_at: Instant::now() }
    }

    fn is_empty(&self) -> bool {
        self.single.is_empty() && self.ranges.is_empty()
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Group> {
        self.single.values_mut().flatten().chain(&mut self.ranges)
    }

    /// Subscribes a watch.
    fn add(&mut self, Ask { watch, reply }: Ask) {
        let next = self.next;
        let groups = match &watch.keys {
            KeyRange::One(key) => self.single.entry(key.clone()).or_default(),
            KeyRange::Between(..) | KeyRange::From(_) => &mut self.ranges,
        };
        let known = groups.iter().find(|group| group.watch == watch);
        let (from, messages) = if let Some(group) = known {
            (group.from, group.to.subscribe())
        } else {
            let (to, messages) = broadcast::channel(UNREAD_MAX);
            groups.push(Group { watch, from: next, events: Vec::new(), to, sent: VecDeque::new() });
            (next, messages)
        };
        // If the subscriber has gone meanwhile, the next events remove it.
        drop(reply.send(Subscription { from, messages }));
    }

    /// Gives each watch its events. Those without any are told now and then how far they are.
    fn pass_on(
        &mut self,
        revision: Revision,
        events: Events,
        permit: Option<&Arc<Permit>>,
        now: Instant,
    ) {
        let Events { events, next, through } = events;
        let mut touched = Vec::new();
        for event in &events {
            let key = event.entry.key().as_bytes();
            if let Some(groups) = self.single.get_mut(key) {
                for group in groups {
                    group.take(event);
                }
                touched.push(Bytes::copy_from_slice(key));
            }
            self.ranges.iter_mut().for_each(|group| group.take(event));
        }
        self.next = next;
        let send = |group: &mut Group| {
            let events = Events { events: std::mem::take(&mut group.events), next, through };
            let from = std::mem::replace(&mut group.from, next);
            let permit = permit.filter(|_| !events.events.is_empty()).cloned();
            group.send(Message { from, revision, events, permit });
        };
        if now.duration_since(self.told_at) >= PROGRESS {
            self.told_at = now;
            self.all().for_each(send);
            self.forget();
            return;
        }
        let has_events = |group: &&mut Group| !group.events.is_empty();
        for key in touched {
            let groups = self.single.get_mut(&key).into_iter().flatten();
            groups.filter(has_events).for_each(send);
        }
        self.ranges.iter_mut().filter(has_events).for_each(send);
    }

    /// Forgets the groups that nobody reads.
    fn forget(&mut self) {
        let is_read = |group: &Group| group.to.receiver_count() > 0;
        self.ranges.retain(is_read);
        self.single.retain(|_, groups| {
            groups.retain(is_read);
            !groups.is_empty()
        });
    }
}

impl Group {
    fn send(&mut self, message: Message) {
        let unread = Arc::new(Unread(Mutex::new(Some(message))));
        if self.sent.len() == UNREAD_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(Arc::downgrade(&unread));
        // Without readers, the group is forgotten soon.
        drop(self.to.send(unread));
    }

    /// Adds an event, if the watch wants it.
    fn take(&mut self, event: &Event) {
        if self.watch.wants(&event.entry) {
            let previous = event.previous.clone().filter(|_| self.watch.with_previous);
            self.events.push(Event { entry: event.entry.clone(), previous });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::MemoryBudget;
    use crate::kv::{Op, Put, Request, Store, Txn};

    fn one(key: &str) -> Watch {
        Watch::of(KeyRange::One(key.to_owned().into()))
    }

    fn prefix(text: &str) -> Watch {
        Watch::of(KeyRange::prefix(text.to_owned().into()))
    }

    fn subscribe(groups: &mut Groups, watch: Watch) -> Subscriber {
        let (reply, asked) = oneshot::channel();
        groups.add(Ask { watch, reply });
        let mut subscriber = Feed::default().subscriber();
        subscriber.state = State::Asked(asked);
        assert!(subscriber.continues(Revision::new(u64::MAX)));
        subscriber
    }

    /// A store, and the shared watch of it.
    struct Lab {
        store: Store,
        groups: Groups,
        now: Instant,
    }

    impl Lab {
        fn new() -> Self {
            let store = Store::default();
            let groups = Groups::from(store.revision().next());
            Self { store, groups, now: Instant::now() }
        }

        fn put(&mut self, key: &str) -> Revision {
            let put = Op::Put(Put::new(key.to_owned(), "value"));
            self.store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
            self.store.revision()
        }

        fn pass_on(&mut self) {
            let all = Watch { with_previous: true, ..prefix("") };
            let events = self.store.events(&all, self.groups.next, usize::MAX).unwrap();
            self.groups.pass_on(self.store.revision(), events, None, self.now);
        }
    }

    fn told(watched: &Watched) -> Vec<(String, u64)> {
        let events = watched.events.events.iter();
        let key = |event: &Event| String::from_utf8(event.entry.key().as_bytes().to_vec()).unwrap();
        events.map(|event| (key(event), event.entry.modified().get())).collect()
    }

    #[tokio::test]
    async fn each_watch_gets_its_events_once_and_in_order() {
        let mut lab = Lab::new();
        let wanted = [one("a"), one("b"), prefix("a"), prefix("a")];
        let mut readers = wanted.map(|watch| subscribe(&mut lab.groups, watch));
        for key in ["a", "b", "ab", "a"] {
            lab.put(key);
        }
        lab.pass_on();
        let mut seen = Vec::new();
        for reader in &mut readers {
            assert!(reader.continues(Revision::new(2)));
            let watched = reader.next(Revision::new(2)).await.unwrap();
            assert_eq!((watched.events.next.get(), watched.revision.get()), (6, 5));
            seen.push(told(&watched));
        }
        let event = |key: &str, revision| (key.to_owned(), revision);
        assert_eq!(seen[0], [event("a", 2), event("a", 5)]);
        assert_eq!(seen[1], [event("b", 3)]);
        assert_eq!(seen[2], [event("a", 2), event("ab", 4), event("a", 5)]);
        assert_eq!(seen[2], seen[3]);
    }

    #[tokio::test]
    async fn a_watch_waits_until_it_has_everything_before_the_shared_events() {
        let mut lab = Lab::new();
        lab.put("a");
        lab.pass_on();
        let mut reader = subscribe(&mut lab.groups, one("a"));
        assert!(!reader.continues(Revision::new(2)), "revision 2 was passed on before");
        assert!(reader.continues(Revision::new(3)));
        // It has read on by itself meanwhile.
        for _ in 0..3 {
            lab.put("a");
        }
        lab.pass_on();
        let watched = reader.next(Revision::new(4)).await.unwrap();
        assert_eq!(told(&watched), [("a".to_owned(), 4), ("a".to_owned(), 5)]);
    }

    #[tokio::test]
    async fn a_watch_from_the_future_hears_nothing_earlier() {
        let mut lab = Lab::new();
        let mut reader = subscribe(&mut lab.groups, one("a"));
        let from = Revision::new(4);
        for (revision, through) in [(2, None), (3, Some(3)), (4, Some(4))] {
            lab.put("a");
            lab.pass_on();
            let watched = reader.next(from).await.unwrap();
            let events = if revision < 4 { vec![] } else { vec![("a".to_owned(), revision)] };
            assert_eq!(told(&watched), events);
            assert_eq!(watched.events.through.map(Revision::get), through);
            assert_eq!(watched.events.next.get(), 4.max(revision + 1));
        }
    }

    #[tokio::test]
    async fn a_reader_that_falls_behind_loses_its_subscription() {
        let mut lab = Lab::new();
        let mut reader = subscribe(&mut lab.groups, one("a"));
        for _ in 0..=UNREAD_MAX {
            lab.put("a");
            lab.pass_on();
        }
        assert!(reader.continues(Revision::new(2)));
        assert!(reader.next(Revision::new(2)).await.is_none());
        assert!(!reader.continues(Revision::new(2)), "it continues by itself");
    }

    #[tokio::test]
    async fn a_reader_that_stalls_keeps_no_memory_after_the_feed_has_ended() {
        static BUDGET: MemoryBudget = MemoryBudget::new(1);
        let mut lab = Lab::new();
        let mut reader = subscribe(&mut lab.groups, one("a"));
        let revision = lab.put("a");
        let events = lab.store.events(&one("a"), revision, usize::MAX).unwrap();
        let permit = Arc::new(BUDGET.try_take(1).unwrap());
        lab.groups.pass_on(revision, events, Some(&permit), lab.now);
        assert_eq!(Arc::strong_count(&permit), 2);
        drop(lab);
        assert_eq!(Arc::strong_count(&permit), 1);
        assert!(reader.next(revision).await.is_none(), "it continues by itself");
    }

    #[tokio::test]
    async fn who_has_no_events_hears_how_far_it_is_and_who_has_gone_is_forgotten() {
        let mut lab = Lab::new();
        let mut reader = subscribe(&mut lab.groups, one("b"));
        let gone = subscribe(&mut lab.groups, prefix("c"));
        drop(gone);
        lab.put("a");
        lab.pass_on();
        lab.now += PROGRESS;
        lab.pass_on();
        let watched = reader.next(Revision::new(2)).await.unwrap();
        assert_eq!((told(&watched), watched.events.next.get()), (vec![], 3));
        assert!(lab.groups.ranges.is_empty() && !lab.groups.is_empty());
        drop(reader);
        lab.now += PROGRESS;
        lab.pass_on();
        assert!(lab.groups.is_empty());
    }
}

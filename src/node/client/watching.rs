//! Watches of keys for this node's callers. Each reads events from a learner, and continues at
//! another one when that learner fails. Where there are many, they share one: see `feed`.

use std::sync::Arc;
use std::time::Duration;

use hyper::{Response, StatusCode};
use tokio::time::{sleep, timeout};

use super::KvClient;
use super::feed::Subscriber;
use super::learners::post;
use super::messages::Messages;
use crate::budget::{Budgets, Permit};
use crate::http::{Body, ClientError};
use crate::kv::{Events, LookupContent, LookupResult, Watch};
use crate::types::{LearnerId, Revision};

/// A learner that says nothing for this long is replaced by another one.
pub(super) const SILENCE: Duration = Duration::from_secs(4);

/// A learner that reaches a quorum says something at least this often.
const PROGRESS_WITHIN: Duration = Duration::from_secs(2);

/// Before a watch asks for another stream.
const PAUSE: Duration = Duration::from_millis(200);

/// How long a stream of events lasts. Then the watch continues on a new one.
pub(super) const STREAM: Duration = Duration::from_secs(24 * 60 * 60);

/// The next events of a watch.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The newest revision of the keys.
    pub(crate) revision: Revision,
    /// The events, maybe none.
    pub(crate) events: Events,
    /// The memory that the events take. Whoever keeps them in another form keeps it too.
    pub(crate) permit: Option<Arc<Permit>>,
}

/// A watch cannot continue, because its revision is compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Forgotten {
    /// The newest revision of the keys.
    pub(crate) revision: Revision,
    /// The first revision that can be watched.
    pub(crate) oldest: Revision,
}

/// A watch that continues at another learner when its learner fails.
#[derive(Debug)]
pub(crate) struct Watching {
    client: KvClient,
    watch: Watch,
    /// Where it continues.
    next: Option<Revision>,
    /// The learner that was asked last.
    learner: Option<LearnerId>,
    stream: Option<Messages>,
    /// Its way to the events that many watches share. `None` if it never shares any.
    subscriber: Option<Subscriber>,
}

impl KvClient {
    /// Begins a watch. Without `from`, it begins after every change that was answered before.
    pub(crate) fn watch(&self, watch: &Watch, from: Option<Revision>) -> Watching {
        let subscriber = Some(self.feed.subscriber());
        Watching { subscriber, ..self.watch_alone(watch, from) }
    }

    /// The same, but it never shares the events of others.
    pub(super) fn watch_alone(&self, watch: &Watch, from: Option<Revision>) -> Watching {
        let (client, watch) = (self.clone(), watch.clone());
        Watching { client, watch, next: from, learner: None, stream: None, subscriber: None }
    }
}

impl Watching {
    /// The next events. There may be none: then the watch only says how far it is, which it does at
    /// least every two seconds if a learner answers. The first ones come at once.
    ///
    /// If this future is dropped, no event is lost.
    ///
    /// # Errors
    /// When the revision is compacted.
    pub(crate) async fn next(&mut self) -> Result<Watched, Forgotten> {
        loop {
            if let (Some(subscriber), Some(next)) = (&mut self.subscriber, self.next)
                && subscriber.continues(next)
            {
                self.stream = None;
                if let Some(watched) = subscriber.next(next).await {
                    self.next = Some(watched.events.next);
                    return Ok(watched);
                }
            }
            if self.stream.is_none() {
                // In a box, so that watches with shared events need not carry its memory.
                Box::pin(self.open()).await;
            }
            let found = match &mut self.stream {
                Some(stream) => stream.next().await.and_then(|(message, permit)| {
                    Some((LookupResult::decode(message).ok()?, permit))
                }),
                None => None,
            };
            match found {
                Some((
                    LookupResult { revision, content: LookupContent::Events(events), .. },
                    permit,
                )) => {
                    self.next = Some(events.next);
                    if let Some(subscriber) = &mut self.subscriber {
                        subscriber.ask(&self.client, &self.watch);
                    }
                    return Ok(Watched { revision, events, permit: permit.map(Arc::new) });
                }
                Some((
                    LookupResult { revision, compacted, content: LookupContent::Refused(_) },
                    _,
                )) => {
                    return Err(Forgotten { revision, oldest: compacted });
                }
                Some(_) | None => {
                    self.stream = None;
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// As [`Watching::next`], but `None` if nothing comes and this node is cut off. Then the caller
    /// should continue at another node. A watch needs no leader, so being cut off is not enough.
    pub(crate) async fn next_unless_cut_off(&mut self) -> Option<Result<Watched, Forgotten>> {
        let shared = self.client.shared.clone();
        let cut_off = async {
            sleep(PROGRESS_WITHIN).await;
            shared.until_cut_off().await;
        };
        tokio::select! {
            biased;
            next = self.next() => Some(next),
            () = cut_off => None,
        }
    }

    /// Opens a stream at the first learner that answers. The previous learner is asked last.
    async fn open(&mut self) {
        let from = self.next.map_or_else(String::new, |next| format!("&from={next}"));
        let path = format!("/watch?timeout_ms={}{from}", SILENCE.as_millis() / 2);
        let asked = self.client.learners.ask(
            self.learner,
            |http, learner, address| {
                let (path, request) = (path.clone(), post(&self.watch.to_bytes()));
                async move {
                    let opened = http.proxy(&address, &path, request, STREAM);
                    let late = |_| ClientError::Timeout { to: address.clone(), after: SILENCE };
                    Ok((learner, timeout(SILENCE, opened).await.map_err(late)??))
                }
            },
            |(_, response): &(LearnerId, Response<Body>)| response.status() == StatusCode::OK,
        );
        if let Ok((learner, response)) = asked.await {
            self.learner = Some(learner);
            self.stream =
                Some(Messages::new(response.into_body(), &Budgets::of_process().watch_events));
        }
    }
}

//! Emulates the hub, the part of a learner that serves watches, for an older learner that has none.
//! This is needed during an upgrade.
//!
//! Such a learner streams the events of one watch over HTTP. So the client node watches all keys
//! there, keeps the newest changes in a [`Mirror`], and runs a hub of its own on that mirror. For a
//! watch that begins before the mirror's oldest revision, it first fetches the missing changes.

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::Pin;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use hyper::StatusCode;
use paxosd_core::kv::{Events, KeyRange, LookupContent, LookupResult, Watch};
use paxosd_core::types::{Instant, Revision};
use paxosd_core::watch::hub::{Effect, Input};
use paxosd_core::watch::{
    ChannelId, FromHub, History as _, Hub, Mirror, Settings, StreamId, ToHub,
};
use paxosd_etcd::events::encoded_len;
use paxosd_http::Address;
use paxosd_http::budget::Budgets;
use tokio::sync::mpsc;
use tokio::time::{sleep_until, timeout};

use super::KvClient;
use super::channel::WatchTaskSender;
use crate::client::learners::post_request;
use crate::client::messages::{LEARNER_SILENCE_TIMEOUT, MessageReader, STREAM_DURATION_MAX};

/// The id of the only channel of the emulated watch service, whose only client is this node.
const ONLY_CHANNEL: ChannelId = ChannelId(0);

/// A background operation that the emulation's main loop polls, or `None` while it is not running.
type OptionalFuture<'a, T> = Option<Pin<Box<dyn Future<Output = T> + Send + 'a>>>;

/// Serves watches on the client node, from a local copy of recent changes, in place of an older
/// learner that cannot.
struct EmulatedHub {
    /// The core's state machine that matches changes against watches.
    hub: Hub,
    /// The local copy of the learner's most recent changes.
    mirror: Mirror,
    /// The effects that `hub` has produced, and that have not been carried out yet.
    pending_effects: Vec<Effect>,
    /// The messages of each watch stream that must wait until older changes have been fetched from
    /// the learner.
    held_back_messages: BTreeMap<StreamId, Vec<ToHub>>,
    /// Whether the last fetch of older changes found them compacted, or too large for `mirror`.
    /// Fetching again would then be pointless.
    is_backfill_exhausted: bool,
    /// The newest revision according to a quorum read. The watch state machine (`hub`) requests
    /// such a read to check that it is up to date. The check succeeds once the local copy of
    /// changes (`mirror`) has reached this revision.
    revision_to_confirm: Option<Revision>,
}

/// A stream of the changes of all keys at one learner.
struct ChangeStream(MessageReader);

/// Serves the watch `requests` from the changes of the older learner at `address`, until that
/// learner's stream of changes ends.
pub(super) async fn forward_messages(
    kv: &KvClient,
    address: &Address,
    mut requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &WatchTaskSender,
) -> anyhow::Result<()> {
    let clock = kv.shared.clock;
    let mut changes = ChangeStream::open(kv, address, None).await?;
    let mut emulated = EmulatedHub::after(changes.next().await?.0.next.previous());
    let mut round: OptionalFuture<_> = None;
    let mut backfill: OptionalFuture<_> = None;
    loop {
        let (messages, wants_round) = emulated.run_hub(clock.now());
        if wants_round {
            round = Some(Box::pin(newest_revision(kv)));
        }
        if backfill.is_none()
            && let Some(from) = emulated.earliest_missing_revision()
        {
            backfill = Some(Box::pin(fetch_earlier_changes(
                kv,
                address,
                from,
                emulated.mirror.compacted(),
            )));
        }
        if !messages.is_empty() {
            to_task.send(messages).await?;
        }
        let deadline = emulated.hub.deadline().context("the hub has its channel")?;
        tokio::select! {
            next = changes.next() => {
                let (events, compacted) = next?;
                emulated.on_changes(&events, compacted);
            }
            newest = await_if_running(&mut round) => emulated.revision_to_confirm = Some(newest),
            earlier = await_if_running(&mut backfill) => {
                let (wanted, earlier) = earlier?;
                emulated.on_backfill_fetched(wanted, earlier);
            }
            turn = requests.recv() => {
                let Some(turn) = turn else { return Ok(()) };
                for message in turn { emulated.on_request(message); }
            }
            () = sleep_until(clock.to_tokio(deadline)) => {}
        }
    }
}

impl EmulatedHub {
    /// Creates the emulation, with a local copy of changes that begins after `revision`.
    fn after(revision: Revision) -> Self {
        let mut hub = Hub::new(Settings::new(encoded_len));
        let mut pending_effects = Vec::new();
        hub.step(Input::Connected(ONLY_CHANNEL), &mut pending_effects);
        Self {
            hub,
            mirror: mirror_after(revision),
            pending_effects,
            held_back_messages: BTreeMap::new(),
            is_backfill_exhausted: false,
            revision_to_confirm: None,
        }
    }

    /// Adds the learner's new `events` to the local copy of changes, and passes them to the
    /// watches. Drops the changes that the learner has compacted.
    fn on_changes(&mut self, events: &Events, compacted: Revision) {
        for changes in self.mirror.extend(&events.events, events.next.previous()) {
            self.hub.step(Input::Applied(changes), &mut self.pending_effects);
        }
        self.mirror.compact(compacted);
    }

    /// Handles a request about a watch, or holds it back until older changes have been fetched.
    fn on_request(&mut self, mut message: ToHub) {
        if let ToHub::Create { from: Some(from), .. } = &mut message {
            *from = Revision::FIRST.max(*from);
        }
        // Once a message of a stream is held back, hold the stream's later messages too, to keep
        // their order. Only flow-control messages (`Credit`) may overtake them.
        let must_wait = !matches!(message, ToHub::Credit(..))
            && self.held_back_messages.contains_key(&message.stream());
        if must_wait || self.start_before_mirror(&message).is_some() {
            self.held_back_messages.entry(message.stream()).or_default().push(message);
        } else {
            self.hub.step(Input::Received(ONLY_CHANNEL, message), &mut self.pending_effects);
        }
    }

    /// Returns the earliest revision that a waiting watch needs, and that the local copy of changes
    /// does not have.
    fn earliest_missing_revision(&self) -> Option<Revision> {
        self.held_back_messages
            .values()
            .flatten()
            .filter_map(|message| self.start_before_mirror(message))
            .min()
    }

    /// If `message` creates a watch that begins before the oldest locally copied change, returns
    /// the watch's start revision.
    fn start_before_mirror(&self, message: &ToHub) -> Option<Revision> {
        let ToHub::Create { from, .. } = message else { return None };
        from.filter(|from| *from < self.mirror.compacted() && !self.is_backfill_exhausted)
    }

    /// Prepends the fetched older changes to the local copy, and retries the messages that waited
    /// for them. The fetch was meant to begin at `wanted`, but `earlier` may begin later.
    fn on_backfill_fetched(&mut self, wanted: Revision, earlier: Mirror) {
        self.mirror.prepend(earlier);
        self.is_backfill_exhausted = self.mirror.compacted() > wanted;
        for message in std::mem::take(&mut self.held_back_messages).into_values().flatten() {
            self.on_request(message);
        }
    }

    /// Advances the watch state machine. Returns its messages for the watch task. Also returns
    /// `true` if the state machine needs a quorum read, to confirm that it has seen all changes.
    fn run_hub(&mut self, now: Instant) -> (Vec<FromHub>, bool) {
        if self.revision_to_confirm.take_if(|newest| *newest <= self.mirror.revision()).is_some() {
            self.hub.step(Input::Confirmed, &mut self.pending_effects);
        }
        self.hub.tick(now);
        self.hub.flush(&self.mirror, &mut self.pending_effects);
        let wants_round = self.pending_effects.contains(&Effect::Confirm);
        let messages = self.pending_effects.drain(..).filter_map(|effect| match effect {
            Effect::Send(_, message) => Some(message),
            Effect::Confirm => None,
        });
        (messages.collect(), wants_round)
    }
}

impl ChangeStream {
    /// Opens the stream at the learner with the address `at`. Without `from`, the stream begins
    /// after every change that was confirmed before the call.
    async fn open(kv: &KvClient, at: &Address, from: Option<Revision>) -> anyhow::Result<Self> {
        let all = Watch { with_previous: true, ..Watch::of(KeyRange::prefix(Bytes::new())) };
        let from = from.map_or_else(String::new, |from| format!("&from={from}"));
        let path = format!("/watch?timeout_ms={}{from}", LEARNER_SILENCE_TIMEOUT.as_millis() / 2);
        let opened =
            kv.shared.http.proxy(at, &path, post_request(&all.to_bytes()), STREAM_DURATION_MAX);
        let response =
            timeout(LEARNER_SILENCE_TIMEOUT, opened).await.context("the learner is silent")??;
        ensure!(response.status() == StatusCode::OK, "the learner answers {}", response.status());
        Ok(Self(MessageReader::new(response.into_body(), &Budgets::of_process().peer_responses)))
    }

    /// Returns the next events, and the oldest revision that the learner still stores. Cancel-safe.
    async fn next(&mut self) -> anyhow::Result<(Events, Revision)> {
        let (events, compacted) = self.next_unless_compacted().await?;
        Ok((events.context("the next revision is compacted")?, compacted))
    }

    /// Like `next`, but returns `None` for the events if the learner has compacted them.
    async fn next_unless_compacted(&mut self) -> anyhow::Result<(Option<Events>, Revision)> {
        let (message, _permit) = self.0.next().await.context("the learner's stream has ended")?;
        let LookupResult { content, compacted, .. } = LookupResult::decode(message)?;
        if let LookupContent::Events(events) = content {
            return Ok((Some(events), compacted));
        }
        let LookupContent::Refused(_) = content else { bail!("the learner sends no events") };
        Ok((None, compacted))
    }
}

/// Fetches the changes from `wanted` up to but excluding `until`, as far as the learner still has
/// them. Returns them together with `wanted`.
async fn fetch_earlier_changes(
    kv: &KvClient,
    at: &Address,
    wanted: Revision,
    until: Revision,
) -> anyhow::Result<(Revision, Mirror)> {
    let mut from = wanted;
    'again: loop {
        let mut earlier = mirror_after(from.previous());
        let mut changes = ChangeStream::open(kv, at, Some(from)).await?;
        while earlier.revision().next() < until {
            let (events, compacted) = changes.next_unless_compacted().await?;
            let Some(events) = events else {
                ensure!(compacted > from, "the learner refuses a revision that it keeps");
                from = compacted;
                continue 'again;
            };
            earlier.extend(&events.events, events.next.min(until).previous());
        }
        return Ok((wanted, earlier));
    }
}

/// Returns a revision that includes every change confirmed before the call. Retries until a quorum
/// responds.
async fn newest_revision(kv: &KvClient) -> Revision {
    loop {
        let pause = tokio::time::sleep(LEARNER_SILENCE_TIMEOUT / 16);
        match kv.revision(true, LEARNER_SILENCE_TIMEOUT).await {
            Ok(revision) => return revision,
            Err(_) => pause.await,
        }
    }
}

/// Completes when `job` does, and never if there is none. Cancel-safe.
async fn await_if_running<T>(job: &mut OptionalFuture<'_, T>) -> T {
    let Some(running) = job else { return pending().await };
    let result = running.await;
    *job = None;
    result
}

/// Creates an empty local copy of changes that begins after `revision`.
fn mirror_after(revision: Revision) -> Mirror {
    Mirror::after(revision, Budgets::of_process().mirrored_events.bytes_max())
}

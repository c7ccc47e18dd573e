//! The channel from a client node to a learner's hub, the part of a learner that serves watches.
//! The channel is a queue within one process, or a connection between two processes. It closes
//! instead of losing a message.

use std::mem;

use anyhow::Context as _;
use bytes::Bytes;
use paxosd_core::types::LearnerId;
use paxosd_core::watch::{ChannelId, FromHub, Piece, ToHub};
use paxosd_http::duplex::Duplex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::{KvClient, supports_watch_hub, without_hub};
use crate::learner::{Call, HubChannel, LearnerHandle, QUEUED_HUB_BATCHES_MAX};

/// An event that a channel to a learner reports to the watch task.
#[derive(Debug)]
pub(super) enum ChannelEvent {
    Messages(ChannelId, Vec<FromHub>),
    Closed(ChannelId),
}

/// The watch task's end of its channel to a learner. Dropping it closes the channel.
#[derive(Debug)]
pub(super) struct Channel {
    /// The queue of message batches for the learner's watch service (its hub).
    to_hub: mpsc::Sender<Vec<ToHub>>,
    /// The messages that were pushed since the last flush.
    unsent_messages: Vec<ToHub>,
    /// The task that moves messages to and from the learner. Dropping this handle aborts it.
    _forwarding_task: AbortOnDropHandle<()>,
}

/// Passes the messages that a learner sends over one channel to the watch task.
#[derive(Debug)]
pub(super) struct WatchTaskSender {
    /// The channel from which the messages come.
    id: ChannelId,
    /// The watch task's queue of events from all channels to learners.
    channel_events: mpsc::Sender<ChannelEvent>,
}

impl Channel {
    /// Starts connecting to the watch service (the hub) of `learner`. Messages can be queued at
    /// once.
    pub(super) fn open(
        kv: &KvClient,
        id: ChannelId,
        learner: LearnerId,
        channel_events: mpsc::Sender<ChannelEvent>,
    ) -> Self {
        let (to_hub, requests) = mpsc::channel(QUEUED_HUB_BATCHES_MAX);
        let client = kv.clone();
        let to_task = WatchTaskSender { id, channel_events };
        let carrier = kv.shared.tracker.spawn(async move {
            if let Err(error) = forward_messages(&client, learner, requests, &to_task).await {
                debug!(%learner, "the channel for watches has ended: {error:#}");
            }
            drop(to_task.channel_events.send(ChannelEvent::Closed(id)).await);
        });
        Self {
            to_hub,
            unsent_messages: Vec::new(),
            _forwarding_task: AbortOnDropHandle::new(carrier),
        }
    }

    /// Queues `message` for the learner. The next `flush` sends it.
    pub(super) fn push(&mut self, message: ToHub) {
        self.unsent_messages.push(message);
    }

    /// Sends the pending messages. Returns `false` if the channel is full or closed.
    pub(super) fn flush(&mut self) -> bool {
        self.unsent_messages.is_empty()
            || self.to_hub.try_send(mem::take(&mut self.unsent_messages)).is_ok()
    }
}

impl WatchTaskSender {
    /// Passes a learner's `messages` to the watch task. Fails if that task has exited.
    pub(super) async fn send(&self, messages: Vec<FromHub>) -> anyhow::Result<()> {
        let sent = self.channel_events.send(ChannelEvent::Messages(self.id, messages)).await;
        sent.ok().context("the node stops")
    }
}

/// Moves messages in both directions until either end closes.
async fn forward_messages(
    kv: &KvClient,
    learner: LearnerId,
    requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &WatchTaskSender,
) -> anyhow::Result<()> {
    let shared = &kv.shared;
    if let Some((_, handle)) = shared.neighbours.learner().filter(|(id, _)| *id == learner) {
        return forward_in_process(handle, requests, to_task).await;
    }
    let address = shared.peers.known().0.get(&learner.node()).map(|peer| peer.address.clone());
    let address = address.context("the learner is not known any more")?;
    if supports_watch_hub(shared, learner) {
        forward_over_connection(shared.http.duplex(&address).await?, requests, to_task).await
    } else {
        Box::pin(without_hub::forward_messages(kv, &address, requests, to_task)).await
    }
}

/// Moves watch messages to and from a learner that runs in this process.
async fn forward_in_process(
    learner: &LearnerHandle,
    mut requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &WatchTaskSender,
) -> anyhow::Result<()> {
    let opened = learner.ask(Call::OpenChannel).await.flatten();
    let HubChannel { id, mut messages } = opened.context("the learner takes no channel")?;
    let outbound = async {
        while let Some(batch) = requests.recv().await {
            learner.tell_hub(id, batch).await.context("the learner stops")?;
        }
        Ok(())
    };
    let inbound = async {
        while let Some(batch) = messages.recv().await {
            to_task.send(batch).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = outbound => ended,
        ended = inbound => ended,
    }
}

/// Moves watch messages to and from a learner in another process.
async fn forward_over_connection(
    Duplex { mut reader, writer }: Duplex,
    mut requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &WatchTaskSender,
) -> anyhow::Result<()> {
    let inbound = async {
        loop {
            // No limit on the frame length is needed here, because flow control limits how much the
            // learner may send.
            let frames = reader.next(usize::MAX).await?;
            to_task
                .send(frames.into_iter().map(decode_hub_message).collect::<Result<_, _>>()?)
                .await?;
        }
    };
    tokio::select! {
        ended = writer.write_all(&mut requests, ToHub::to_bytes) => Ok(ended?),
        ended = inbound => ended,
    }
}

fn decode_hub_message(frame: Bytes) -> anyhow::Result<FromHub> {
    let mut message = FromHub::decode(frame).context("decode a message of the hub")?;
    if let FromHub::Piece { piece: Piece::Value(part), .. } = &mut message {
        // Copy the value, so that a slow caller does not pin the connection's entire buffer.
        *part = Bytes::copy_from_slice(part);
    }
    Ok(message)
}

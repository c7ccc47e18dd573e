//! The channel from a client node to a hub: a queue inside one process, and a connection between
//! two. It closes rather than lose a message.

use std::mem;

use anyhow::Context as _;
use bytes::Bytes;
use paxosd_core::types::LearnerId;
use paxosd_core::watch::{ChannelId, FromHub, Piece, ToHub};
use paxosd_http::duplex::Duplex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::{KvClient, has_hub, without_hub};
use crate::learner::{Call, HubChannel, LearnerHandle, TURNS_WAITING_MAX};

/// What a channel tells the task of the watches.
#[derive(Debug)]
pub(super) enum Arrival {
    Messages(ChannelId, Vec<FromHub>),
    Closed(ChannelId),
}

/// A channel, as the task of the watches holds it. Dropping it closes the channel.
#[derive(Debug)]
pub(super) struct Channel {
    to_hub: mpsc::Sender<Vec<ToHub>>,
    /// The messages of this turn.
    turn: Vec<ToHub>,
    _carrier: AbortOnDropHandle<()>,
}

/// The way back to the task of the watches.
#[derive(Debug)]
pub(super) struct ToTask {
    id: ChannelId,
    arrivals: mpsc::Sender<Arrival>,
}

impl Channel {
    /// Begins to connect. Messages can be sent at once.
    pub(super) fn open(
        kv: &KvClient,
        id: ChannelId,
        learner: LearnerId,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Self {
        let (to_hub, requests) = mpsc::channel(TURNS_WAITING_MAX);
        let (client, to_task) = (kv.clone(), ToTask { id, arrivals });
        let carrier = kv.shared.tracker.spawn(async move {
            if let Err(error) = carry(&client, learner, requests, &to_task).await {
                debug!(%learner, "the channel for watches has ended: {error:#}");
            }
            drop(to_task.arrivals.send(Arrival::Closed(id)).await);
        });
        Self { to_hub, turn: Vec::new(), _carrier: AbortOnDropHandle::new(carrier) }
    }

    pub(super) fn push(&mut self, message: ToHub) {
        self.turn.push(message);
    }

    /// Sends the messages of this turn. Returns whether the channel has taken them.
    pub(super) fn flush(&mut self) -> bool {
        self.turn.is_empty() || self.to_hub.try_send(mem::take(&mut self.turn)).is_ok()
    }
}

impl ToTask {
    pub(super) async fn send(&self, messages: Vec<FromHub>) -> anyhow::Result<()> {
        let sent = self.arrivals.send(Arrival::Messages(self.id, messages)).await;
        sent.ok().context("the node stops")
    }
}

/// Moves messages in both directions until either end closes.
async fn carry(
    kv: &KvClient,
    learner: LearnerId,
    requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &ToTask,
) -> anyhow::Result<()> {
    let shared = &kv.shared;
    if let Some((_, handle)) = shared.neighbours.learner().filter(|(id, _)| *id == learner) {
        return in_process(handle, requests, to_task).await;
    }
    let address = shared.peers.known().0.get(&learner.node()).map(|peer| peer.address.clone());
    let address = address.context("the learner is not known any more")?;
    if has_hub(shared, learner) {
        over_connection(shared.http.duplex(&address).await?, requests, to_task).await
    } else {
        Box::pin(without_hub::carry(kv, &address, requests, to_task)).await
    }
}

async fn in_process(
    learner: &LearnerHandle,
    mut requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &ToTask,
) -> anyhow::Result<()> {
    let opened = learner.ask(Call::OpenChannel).await.flatten();
    let HubChannel { id, mut messages } = opened.context("the learner takes no channel")?;
    let forth = async {
        while let Some(turn) = requests.recv().await {
            learner.tell_hub(id, turn).await.context("the learner stops")?;
        }
        Ok(())
    };
    let back = async {
        while let Some(turn) = messages.recv().await {
            to_task.send(turn).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = forth => ended,
        ended = back => ended,
    }
}

async fn over_connection(
    Duplex { mut reader, writer }: Duplex,
    mut requests: mpsc::Receiver<Vec<ToHub>>,
    to_task: &ToTask,
) -> anyhow::Result<()> {
    let back = async {
        loop {
            // The credit that this node has given limits their length.
            let frames = reader.next(usize::MAX).await?;
            to_task.send(frames.into_iter().map(decoded).collect::<Result<_, _>>()?).await?;
        }
    };
    tokio::select! {
        ended = writer.write_all(&mut requests, ToHub::to_bytes) => Ok(ended?),
        ended = back => ended,
    }
}

fn decoded(frame: Bytes) -> anyhow::Result<FromHub> {
    let mut message = FromHub::decode(frame).context("decode a message of the hub")?;
    if let FromHub::Piece { piece: Piece::Value(part), .. } = &mut message {
        // A slow caller must not keep the whole buffer of the connection.
        *part = Bytes::copy_from_slice(part);
    }
    Ok(message)
}

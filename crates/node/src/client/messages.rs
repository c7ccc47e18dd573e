//! Sends and reads length-prefixed messages in the body of a learner's streaming response.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use paxosd_http::Body;
use paxosd_http::body::BodySender;
use paxosd_http::budget::{MemoryBudget, Permit, hold};
use tokio::time::timeout;

use super::kv::LEARNER_MESSAGE_BYTES_MAX;

/// If a learner sends nothing for this long, the reader gives up and tries another learner.
pub(super) const LEARNER_SILENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// The maximum duration of a streaming response.
pub(super) const STREAM_DURATION_MAX: Duration = Duration::from_hours(24);

/// A message of up to this size is not charged to the memory budget, so it never waits for other
/// readers.
const UNBUDGETED_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// The size of the length prefix, a little-endian `u32`.
const LENGTH_PREFIX_BYTES: usize = 4;

/// Reads the messages of one response.
#[derive(Debug)]
pub(super) struct MessageReader {
    body: Body,
    /// The memory budget to which long messages are charged.
    budget: &'static MemoryBudget,

    /// The bytes that were received from `body`, but not returned yet.
    unread: BytesMut,
    /// The memory permit for the message that is currently arriving.
    permit: Option<Permit>,
}

impl MessageReader {
    pub(super) fn new(body: Body, budget: &'static MemoryBudget) -> Self {
        Self { body, budget, unread: BytesMut::new(), permit: None }
    }

    /// Returns the next message with its memory permit, or `None` if the body ends or the learner
    /// falls silent. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<(Bytes, Option<Permit>)> {
        loop {
            if let Some(length) = self.peek_message_length() {
                if length > LEARNER_MESSAGE_BYTES_MAX {
                    return None;
                }
                if self.permit.is_none() {
                    self.permit = permit_for(self.budget, length).await;
                }
                if self.unread.len() >= LENGTH_PREFIX_BYTES + length {
                    self.unread.advance(LENGTH_PREFIX_BYTES);
                    let message = self.unread.split_to(length).freeze();
                    if self.unread.is_empty() {
                        // Replace the empty buffer, which would otherwise keep the capacity of its
                        // longest message.
                        self.unread = BytesMut::new();
                    }
                    return Some((message, self.permit.take()));
                }
            }
            let data = self.receive_body_chunk().await?;
            self.unread.extend_from_slice(&data);
        }
    }

    /// Begins the next message without waiting for all of it, and returns its length. Read it with
    /// [`chunk`](Self::chunk).
    pub(super) async fn begin(&mut self) -> Option<usize> {
        loop {
            if let Some(length) = self.peek_message_length() {
                self.unread.advance(LENGTH_PREFIX_BYTES);
                return Some(length);
            }
            let data = self.receive_body_chunk().await?;
            self.unread.extend_from_slice(&data);
        }
    }

    /// Returns up to `bytes_max` further bytes of the message that [`begin`](Self::begin) has
    /// started.
    pub(super) async fn chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if !self.unread.is_empty() {
            return Some(self.unread.split_to(bytes_max.min(self.unread.len())).freeze());
        }
        let mut data = self.receive_body_chunk().await?;
        let chunk = data.split_to(bytes_max.min(data.len()));
        self.unread = BytesMut::from(&data[..]);
        Some(chunk)
    }

    async fn receive_body_chunk(&mut self) -> Option<Bytes> {
        timeout(LEARNER_SILENCE_TIMEOUT, self.body.frame()).await.ok()??.ok()?.into_data().ok()
    }

    fn peek_message_length(&self) -> Option<usize> {
        let length = u32::from_le_bytes(*self.unread.first_chunk()?);
        Some(usize::try_from(length).unwrap_or(usize::MAX))
    }
}

/// Waits until `budget` has memory for a message of `bytes`, unless the message is short.
pub async fn permit_for(budget: &'static MemoryBudget, bytes: usize) -> Option<Permit> {
    if bytes > UNBUDGETED_MESSAGE_BYTES_MAX { Some(budget.take(bytes).await) } else { None }
}

/// Returns the length prefix for a message of `bytes` bytes.
pub(super) fn length_prefix(bytes: usize) -> [u8; LENGTH_PREFIX_BYTES] {
    u32::try_from(bytes).expect("messages are far below 4 GiB").to_le_bytes()
}

/// Sends a message, and holds `permit` until the message is written to the socket. Returns `None`
/// if the reader has disconnected.
pub async fn send_message(
    to: &mut BodySender,
    message: Bytes,
    permit: Option<Permit>,
) -> Option<()> {
    let length = length_prefix(message.len());
    if message.len() <= UNBUDGETED_MESSAGE_BYTES_MAX {
        // Send a short message in one chunk with its prefix, so that the reader wakes only once.
        return to.send_data([&length, &message[..]].concat().into()).await.ok();
    }
    to.send_data(Bytes::copy_from_slice(&length)).await.ok()?;
    to.send_data(hold(message, permit)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_are_read_wherever_their_bytes_are_cut() {
        static BUDGET: MemoryBudget = MemoryBudget::new(1 << 20);
        let sent =
            [Bytes::from("first"), Bytes::new(), vec![7; UNBUDGETED_MESSAGE_BYTES_MAX + 1].into()];
        let (mut to, _gone, body) = Body::channel(8);
        for message in sent.clone() {
            send_message(&mut to, message, None).await.unwrap();
        }
        drop(to);
        let bytes = body.collect().await.unwrap().to_bytes();
        for chunk in (1..20).chain([bytes.len()]) {
            let (mut to, _gone, body) = Body::channel(bytes.len());
            for part in bytes.chunks(chunk) {
                to.send_data(Bytes::copy_from_slice(part)).await.unwrap();
            }
            drop(to);
            let mut messages = MessageReader::new(body, &BUDGET);
            for message in &sent {
                let (read, permit) = messages.next().await.unwrap();
                assert_eq!(read, message, "{chunk}");
                assert_eq!(permit.is_some(), message.len() > UNBUDGETED_MESSAGE_BYTES_MAX);
            }
            assert!(messages.next().await.is_none());
        }
    }
}

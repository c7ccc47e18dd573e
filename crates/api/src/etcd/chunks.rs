//! Puts each JSON message of a watch into an HTTP chunk of its own, as etcd does. Clients such as
//! etcd3gw parse chunk by chunk.

use std::time::Duration;

use bytes::Bytes;
use paxosd_http::budget::{Budgets, Permit, hold};
use tokio::time::timeout;

use super::format::ResponseStream;

/// The longest message that is buffered into one chunk. A longer message is sent in several chunks,
/// which only clients that split the stream at newlines can read.
const SINGLE_CHUNK_BYTES_MAX: usize = 32 << 20;

/// An upper estimate of how many times longer a revision's events are in JSON than in protobuf.
const JSON_TO_PROTOBUF_SIZE_RATIO: usize = 6;

/// How long a message waits for buffer memory. After this time, it is sent in several chunks.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Splits and joins the text of a watch stream, so that each HTTP chunk is exactly one line.
#[derive(Debug, Default)]
pub(super) struct LineChunker {
    /// The protobuf size of the latest revision that was large enough to arrive in pieces. It
    /// determines how much memory is reserved for that revision's JSON line.
    announced_revision_bytes: usize,
    /// Whether the text so far ends in the middle of a line.
    is_inside_line: bool,
    /// The buffered start of the current line, with its memory permit. `None` between lines, and
    /// while a line is sent unbuffered, in several chunks.
    partial_line: Option<(Vec<u8>, Permit)>,
}

impl LineChunker {
    /// Records the protobuf size of a large revision that is about to arrive in pieces, so that
    /// enough memory can be reserved for its line. All other messages are passed to `send` as
    /// complete lines.
    pub(super) fn announce_revision(&mut self, encoded_len: u64) {
        self.announced_revision_bytes = usize::try_from(encoded_len).unwrap_or(usize::MAX);
    }

    /// Sends the lines that `text` completes, and buffers the rest.
    pub(super) async fn send(&mut self, mut text: Bytes, responses: &mut ResponseStream) {
        while !text.is_empty() {
            let end = text.iter().position(|byte| *byte == b'\n');
            let part = text.split_to(end.map_or(text.len(), |at| at + 1));
            if end.is_none() && !self.is_inside_line {
                self.partial_line =
                    self.reserve_line_memory().await.map(|permit| (Vec::new(), permit));
            }
            self.is_inside_line = end.is_none();
            let Some((mut line, mut permit)) = self.partial_line.take() else {
                responses.send_encoded(part).await;
                continue;
            };
            line.extend_from_slice(&part);
            if self.is_inside_line && line.len() <= permit.bytes() {
                self.partial_line = Some((line, permit));
            } else {
                line.shrink_to_fit();
                permit.shrink_to(line.len());
                responses.send_encoded(hold(line.into(), permit)).await;
            }
        }
    }

    /// Reserves the memory for a whole line at once, because streams that each held a part could
    /// deadlock. Returns `None` if the line is too long, or if no memory becomes free in time.
    async fn reserve_line_memory(&self) -> Option<Permit> {
        if self.announced_revision_bytes > SINGLE_CHUNK_BYTES_MAX {
            return None;
        }
        let bytes = (JSON_TO_PROTOBUF_SIZE_RATIO * self.announced_revision_bytes)
            .min(SINGLE_CHUNK_BYTES_MAX);
        timeout(MEMORY_WAIT_TIMEOUT, Budgets::of_process().range_texts.take(bytes)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use paxosd_node::metrics::CountedCall;

    use super::*;
    use crate::etcd::Format;

    /// Returns the chunks that `texts` become after a revision of `encoded_len` bytes was
    /// announced.
    async fn chunks_of(encoded_len: u64, texts: &[&'static str]) -> Vec<Bytes> {
        let (mut responses, _disconnected, response) =
            ResponseStream::begin(Format::Json, CountedCall::default());
        let write = async {
            let mut chunks = LineChunker::default();
            chunks.announce_revision(encoded_len);
            for text in texts {
                chunks.send(Bytes::from_static(text.as_bytes()), &mut responses).await;
            }
            responses.end(Ok(())).await;
        };
        let read = async {
            let (mut body, mut all) = (response.into_body(), Vec::new());
            while let Some(frame) = body.frame().await {
                all.push(frame.unwrap().into_data().unwrap());
            }
            all
        };
        tokio::join!(write, read).1
    }

    #[tokio::test]
    async fn each_chunk_is_one_line_wherever_the_text_was_cut() {
        let chunks = chunks_of(10, &["a\nb\nc", "d", "e\nf\ng", "\n"]).await;
        assert_eq!(chunks, ["a\n", "b\n", "cde\n", "f\n", "g\n"]);
    }

    #[tokio::test]
    async fn a_line_above_the_limit_is_passed_on_in_parts() {
        assert_eq!(chunks_of(u64::MAX, &["a", "b\nc\n"]).await, ["a", "b\n", "c\n"]);
        let chunks = chunks_of(1, &["1234", "5678", "9", "\nc\n"]).await;
        assert_eq!(chunks, ["12345678", "9", "\n", "c\n"]);
    }
}

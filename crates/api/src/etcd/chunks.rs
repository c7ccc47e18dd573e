//! Puts each JSON message of a watch into an HTTP chunk of its own, as etcd does. Clients such as
//! etcd3gw parse chunk by chunk.

use std::time::Duration;

use bytes::Bytes;
use paxosd_http::budget::{Budgets, Permit, hold};
use tokio::time::timeout;

use super::format::Answers;

/// The longest message that is collected. A longer one goes out in several chunks, which only
/// clients that look for the ends of lines can read.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// How many times longer than in protobuf the events of a revision can be in JSON.
const JSON_GROWTH: usize = 6;

/// How long a message waits for memory before it goes out in several chunks.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(5);

/// Cuts and joins the text of a stream, so that each chunk is one line.
#[derive(Debug, Default)]
pub(super) struct Chunks {
    /// The size in protobuf of the last revision that came in pieces.
    revision_bytes: usize,
    /// Whether a line has begun and not ended.
    is_inside_line: bool,
    /// That line so far, unless it goes out in several chunks.
    collected: Option<(Vec<u8>, Permit)>,
}

impl Chunks {
    /// Announces a revision that comes in pieces. Only such a one can end a text inside a line.
    pub(super) fn expect(&mut self, encoded_len: u64) {
        self.revision_bytes = usize::try_from(encoded_len).unwrap_or(usize::MAX);
    }

    /// Sends the lines that `text` completes, and keeps the rest.
    pub(super) async fn send(&mut self, mut text: Bytes, answers: &mut Answers) {
        while !text.is_empty() {
            let end = text.iter().position(|byte| *byte == b'\n');
            let part = text.split_to(end.map_or(text.len(), |at| at + 1));
            if end.is_none() && !self.is_inside_line {
                self.collected = self.reserve().await.map(|permit| (Vec::new(), permit));
            }
            self.is_inside_line = end.is_none();
            let Some((mut line, mut permit)) = self.collected.take() else {
                answers.send_encoded(part).await;
                continue;
            };
            line.extend_from_slice(&part);
            if self.is_inside_line && line.len() <= permit.bytes() {
                self.collected = Some((line, permit));
            } else {
                line.shrink_to_fit();
                permit.shrink_to(line.len());
                answers.send_encoded(hold(line.into(), permit)).await;
            }
        }
    }

    /// Takes all memory for a line at once. Streams that each held a part could block each other.
    async fn reserve(&self) -> Option<Permit> {
        if self.revision_bytes > MESSAGE_BYTES_MAX {
            return None;
        }
        let bytes = (JSON_GROWTH * self.revision_bytes).min(MESSAGE_BYTES_MAX);
        timeout(MEMORY_TIMEOUT, Budgets::of_process().range_texts.take(bytes)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use paxosd_node::metrics::CountedCall;

    use super::*;
    use crate::etcd::Format;

    /// The chunks that `texts` become after a revision of `encoded_len` was announced.
    async fn chunks_of(encoded_len: u64, texts: &[&'static str]) -> Vec<Bytes> {
        let (mut answers, _gone, response) = Answers::begin(Format::Json, CountedCall::default());
        let write = async {
            let mut chunks = Chunks::default();
            chunks.expect(encoded_len);
            for text in texts {
                chunks.send(Bytes::from_static(text.as_bytes()), &mut answers).await;
            }
            answers.end(Ok(())).await;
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

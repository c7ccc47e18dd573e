//! Sends a gateway's short reads to the learners over their links, and matches the replies to the
//! reads.
//!
//! On the wire, such a read is a numbered `ForwardedRead`. Reads for the same learner share a
//! message.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxosd_core::paxos::message::{ForwardedRead, ReadPage, Subject};
use paxosd_core::types::LearnerId;
use tokio::sync::oneshot;

/// The maximum number of reads that may wait for replies. Further reads use HTTP.
const WAITING_READS_MAX: usize = 8192;

/// The maximum total size of the reads in one message. It is half of the smallest frame size that
/// can be configured. A single read that is larger uses HTTP.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// An upper bound on the bytes that a read needs in a message, in addition to its encoded key
/// lookup.
const READ_OVERHEAD_BYTES: usize = 64;

/// The reads that a gateway sends to learners over links: those that await a reply, and those that
/// are not sent yet.
#[derive(Debug)]
pub(super) struct LinkReads {
    /// The number that was given to the most recent read.
    last_read_number: u64,
    /// The learner and the reply channel of each unanswered read, by read number.
    awaiting_reply: BTreeMap<u64, (LearnerId, oneshot::Sender<Option<Bytes>>)>,
    /// The reads that are queued for each learner, and will be sent together.
    unsent_reads: BTreeMap<LearnerId, Vec<ForwardedRead>>,
}

impl LinkReads {
    /// Creates an empty set of reads. Their numbers begin after `first`, which must be random.
    ///
    /// A learner that was paused may still reply to a read from before the gateway's restart. The
    /// random start keeps that reply from matching a new read.
    pub(super) fn new(first: u64) -> Self {
        Self {
            last_read_number: first,
            awaiting_reply: BTreeMap::new(),
            unsent_reads: BTreeMap::new(),
        }
    }

    /// Queues a read for `learner`. Replies `None` at once if the read is too large or too many
    /// reads are waiting, so that the caller uses HTTP.
    pub(super) fn queue_read(
        &mut self,
        learner: LearnerId,
        subject: Subject,
        reply: oneshot::Sender<Option<Bytes>>,
    ) {
        if self.awaiting_reply.len() >= WAITING_READS_MAX {
            self.awaiting_reply.retain(|_, (_, reply)| !reply.is_closed());
        }
        if self.awaiting_reply.len() >= WAITING_READS_MAX
            || encoded_read_bytes(&subject) > MESSAGE_BYTES_MAX
        {
            crate::send_reply(reply, None);
            return;
        }
        self.last_read_number = self.last_read_number.wrapping_add(1);
        let number = self.last_read_number;
        self.awaiting_reply.insert(number, (learner, reply));
        self.unsent_reads.entry(learner).or_default().push(ForwardedRead { number, subject });
    }

    /// Removes the unsent reads, and returns them grouped into messages, each with its learner.
    pub(super) fn take_unsent_messages(&mut self) -> Vec<(LearnerId, Vec<ForwardedRead>)> {
        let mut messages = Vec::new();
        for (learner, mut questions) in std::mem::take(&mut self.unsent_reads) {
            while !questions.is_empty() {
                let mut bytes = 0;
                let too_many = questions.iter().position(|question| {
                    bytes += encoded_read_bytes(&question.subject);
                    bytes > MESSAGE_BYTES_MAX
                });
                let rest = too_many.map_or_else(Vec::new, |at| questions.split_off(at));
                messages.push((learner, std::mem::replace(&mut questions, rest)));
            }
        }
        messages
    }

    /// Passes a learner's reply to the caller of the matching read.
    pub(super) fn on_page(&mut self, ReadPage { number, body }: ReadPage) {
        let Some((_, reply)) = self.awaiting_reply.remove(&number) else { return };
        crate::send_reply(reply, body);
    }

    /// Fails all reads that wait for `learner`, whose link has broken.
    pub(super) fn on_link_down(&mut self, learner: LearnerId) {
        self.unsent_reads.remove(&learner);
        let (gone, rest) = std::mem::take(&mut self.awaiting_reply)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, (asked, _))| *asked == learner);
        self.awaiting_reply = rest;
        for (_, reply) in gone.into_values() {
            crate::send_reply(reply, None);
        }
    }
}

fn encoded_read_bytes(subject: &Subject) -> usize {
    match subject {
        Subject::Values(_) => READ_OVERHEAD_BYTES,
        Subject::Keys { lookup, .. } => READ_OVERHEAD_BYTES + lookup.len(),
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::message::Reading;
    use paxosd_core::types::{Index, NodeId};

    use super::*;

    fn learner(id: u64) -> LearnerId {
        LearnerId(NodeId::new(id).unwrap())
    }

    fn ask(link_reads: &mut LinkReads, of: LearnerId) -> oneshot::Receiver<Option<Bytes>> {
        let (reply, result) = oneshot::channel();
        let reading = Reading { linearizable: true, after: Index::ZERO, from: None, limit: 1 };
        link_reads.queue_read(of, Subject::Values(reading), reply);
        result
    }

    #[test]
    fn a_read_is_sent_once_and_its_reply_is_matched_by_number() {
        let mut link_reads = LinkReads::new(0);
        let mut result = [ask(&mut link_reads, learner(7)), ask(&mut link_reads, learner(7))];
        let [(to, sent)] = &link_reads.take_unsent_messages()[..] else {
            panic!("not one message")
        };
        assert_eq!(*to, learner(7));
        let numbers: Vec<u64> = sent.iter().map(|it| it.number).collect();
        assert_eq!(numbers, [1, 2]);
        assert!(link_reads.take_unsent_messages().is_empty());
        let body = Bytes::from_static(b"{}");
        link_reads.on_page(ReadPage { number: 2, body: Some(body.clone()) });
        link_reads.on_page(ReadPage { number: 2, body: None });
        link_reads.on_page(ReadPage { number: 9, body: None });
        assert!(result[0].try_recv().is_err());
        assert_eq!(result[1].try_recv().unwrap(), Some(body));
        link_reads.on_page(ReadPage { number: 1, body: None });
        assert_eq!(result[0].try_recv().unwrap(), None);
    }

    #[test]
    fn a_reply_from_before_a_restart_matches_no_new_read() {
        let mut earlier = LinkReads::new(3);
        ask(&mut earlier, learner(7));
        let asked: Vec<ForwardedRead> =
            earlier.take_unsent_messages().into_iter().flat_map(|it| it.1).collect();
        let mut link_reads = LinkReads::new(1 << 40);
        let mut result = ask(&mut link_reads, learner(7));
        for ForwardedRead { number, .. } in asked {
            link_reads.on_page(ReadPage { number, body: Some(Bytes::from_static(b"{}")) });
        }
        assert!(result.try_recv().is_err());
    }

    #[test]
    fn reads_with_long_keys_take_several_messages_or_http() {
        let mut link_reads = LinkReads::new(0);
        let mut result = [10_000, 10_000, MESSAGE_BYTES_MAX, 20_000, 1].map(|length| {
            let (reply, result) = oneshot::channel();
            let lookup = Bytes::from(vec![0; length]);
            link_reads.queue_read(learner(7), Subject::Keys { linearizable: true, lookup }, reply);
            result
        });
        assert_eq!(result[2].try_recv().unwrap(), None);
        assert_eq!(
            link_reads.take_unsent_messages().iter().map(|it| it.1.len()).collect::<Vec<_>>(),
            [2, 2]
        );
    }

    #[test]
    fn reads_to_a_lost_learner_fail_at_once() {
        let mut link_reads = LinkReads::new(u64::MAX);
        let mut lost = ask(&mut link_reads, learner(7));
        let mut kept = ask(&mut link_reads, learner(8));
        link_reads.on_link_down(learner(7));
        assert_eq!(lost.try_recv().unwrap(), None);
        assert!(kept.try_recv().is_err());
        assert_eq!(
            link_reads.take_unsent_messages().iter().map(|it| it.0).collect::<Vec<_>>(),
            [learner(8)]
        );
    }

    #[test]
    fn waiting_reads_are_limited_and_abandoned_ones_do_not_count() {
        let mut link_reads = LinkReads::new(0);
        let mut result: Vec<_> =
            (0..WAITING_READS_MAX).map(|_| ask(&mut link_reads, learner(7))).collect();
        assert_eq!(ask(&mut link_reads, learner(7)).try_recv().unwrap(), None);
        result.truncate(WAITING_READS_MAX / 2);
        assert!(ask(&mut link_reads, learner(7)).try_recv().is_err());
        assert_eq!(link_reads.awaiting_reply.len(), WAITING_READS_MAX / 2 + 1);
    }
}

//! Collects the replies to short reads, so that several replies for the same node can share one
//! message.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxosd_core::paxos::message::ReadPage;
use paxosd_core::types::NodeId;

/// The bytes that the reply to one read needs in a message, in addition to its body.
const PAGE_OVERHEAD_BYTES: usize = 32;

/// The replies to reads, grouped by gateway. They are sent together after a batch of inputs is
/// handled.
#[derive(Debug, Default)]
pub(in crate::learner) struct PendingReadReplies(BTreeMap<NodeId, Vec<ReadPage>>);

impl PendingReadReplies {
    /// Adds the reply to one read of `gateway`.
    pub(in crate::learner) fn push(&mut self, gateway: NodeId, page: ReadPage) {
        self.0.entry(gateway).or_default().push(page);
    }

    /// Removes all pending replies, and returns them grouped into messages of at most about
    /// `bytes_max` bytes.
    pub(in crate::learner) fn take(&mut self, bytes_max: usize) -> Vec<(NodeId, Vec<ReadPage>)> {
        let mut messages = Vec::new();
        for (gateway, pages) in std::mem::take(&mut self.0) {
            let mut message = Vec::new();
            let mut bytes = 0;
            for page in pages {
                let page_bytes = page.body.as_ref().map_or(0, Bytes::len) + PAGE_OVERHEAD_BYTES;
                if bytes + page_bytes > bytes_max && !message.is_empty() {
                    messages.push((gateway, std::mem::take(&mut message)));
                    bytes = 0;
                }
                bytes += page_bytes;
                message.push(page);
            }
            messages.push((gateway, message));
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_leave_in_messages_that_fit_into_a_frame() {
        let gateway = NodeId::new(9).unwrap();
        let mut pages = PendingReadReplies::default();
        for number in 0..10 {
            let body = (number != 3).then(|| Bytes::from(vec![b'x'; 100]));
            pages.push(gateway, ReadPage { number, body });
        }
        let messages = pages.take(300);
        let lengths: Vec<usize> = messages.iter().map(|(_, pages)| pages.len()).collect();
        assert_eq!(lengths, [2, 3, 2, 2, 1]);
        let numbers = messages.iter().flat_map(|(_, pages)| pages).map(|page| page.number);
        assert!(numbers.eq(0..10));
        assert!(pages.take(300).is_empty());
    }

    #[test]
    fn a_page_longer_than_any_message_goes_alone() {
        let mut pages = PendingReadReplies::default();
        for number in 0..2 {
            let body = Some(Bytes::from(vec![b'x'; 100]));
            pages.push(NodeId::new(9).unwrap(), ReadPage { number, body });
        }
        assert_eq!(pages.take(10).len(), 2);
    }
}

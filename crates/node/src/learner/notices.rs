//! Splits the notices for a gateway into messages that fit into a frame.
//!
//! A link drops a message that is too long. The gateway would then repeat its commands, and the
//! learner would produce the same oversized message again.

use bytes::Bytes;
use paxosd_core::kv::RequestResult;
use paxosd_core::paxos::message::{Notice, Outbound, ToGateway};

/// An upper bound on the encoded size of a notice, which reports a command's outcome, not counting
/// the key-value store's result in it.
const NOTICE_OVERHEAD_BYTES: usize = 160;

/// Appends `outbound` to `sends`. A message with notices, which report the outcomes of commands, is
/// split into messages of at most `bytes_max` bytes.
///
/// A store result that is too long for any message is omitted. The gateway fetches it over HTTP.
pub(super) fn push_split_to_fit(outbound: Outbound, bytes_max: usize, sends: &mut Vec<Outbound>) {
    match outbound {
        Outbound::Gateway(gateway, ToGateway::Notices { learner, format, notices })
            if notices.iter().map(encoded_notice_bytes).sum::<usize>() > bytes_max =>
        {
            let message = |notices| ToGateway::Notices { learner, format, notices };
            let parts = split_notices(notices, bytes_max).into_iter();
            sends.extend(parts.map(|part| Outbound::Gateway(gateway, message(part))));
        }
        Outbound::Acceptor(..)
        | Outbound::Witness(..)
        | Outbound::Proposer(..)
        | Outbound::Learner(..)
        | Outbound::Gateway(..) => sends.push(outbound),
    }
}

fn split_notices(notices: Vec<Notice>, bytes_max: usize) -> Vec<Vec<Notice>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut bytes = 0;
    for mut notice in notices {
        if encoded_notice_bytes(&notice) > bytes_max {
            let short = RequestResult::decode(notice.keys).ok().and_then(|it| it.shortened());
            notice.keys = short.map_or_else(Bytes::new, |it| it.to_bytes());
        }
        if bytes + encoded_notice_bytes(&notice) > bytes_max {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += encoded_notice_bytes(&notice);
        part.push(notice);
    }
    parts.push(part);
    parts
}

fn encoded_notice_bytes(notice: &Notice) -> usize {
    NOTICE_OVERHEAD_BYTES + notice.keys.len()
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::codec::frame::encode;
    use paxosd_core::paxos::message::{Envelope, Message};
    use paxosd_core::paxos::state_machine::Outcome;
    use paxosd_core::types::{
        Ballot, CommandId, FormatVersion, LearnerId, NodeId, Revision, Sequence, SessionId, Slot,
    };

    use super::*;

    const BYTES_MAX: usize = 50_000;

    #[test]
    fn every_notice_arrives_in_a_message_that_fits() {
        let node = NodeId::new(99).unwrap();
        let lengths = [vec![0; 2000], vec![30_000, 30_000, BYTES_MAX, 7]].concat();
        let notices = lengths.iter().map(|length| longest_notice(*length)).collect();
        let message =
            ToGateway::Notices { learner: LearnerId(node), format: FormatVersion::NEWEST, notices };

        let mut sends = Vec::new();
        push_split_to_fit(Outbound::Gateway(node, message), BYTES_MAX, &mut sends);

        let mut arrived = Vec::new();
        for outbound in sends {
            let envelope = Envelope::new(node, None, outbound.into_parts().1);
            assert!(encode(&envelope).len() <= BYTES_MAX);
            let Message::Gateway(ToGateway::Notices { notices, .. }) = envelope.message else {
                panic!("these are no notices")
            };
            arrived.extend(notices.iter().map(|notice| notice.keys.len()));
        }
        assert_eq!(arrived, [vec![0; 2000], vec![30_000, 30_000, 0, 7]].concat());
    }

    fn longest_notice(result_bytes: usize) -> Notice {
        let revision = Revision::new(u64::MAX);
        Notice {
            id: CommandId { session: SessionId::by_hand(u128::MAX), sequence: Sequence(u64::MAX) },
            outcome: Outcome::Keys { before: revision, after: revision },
            slot: Slot::new(u64::MAX),
            ballot: Ballot { round: u64::MAX, ..Ballot::from_proposal_number(199).unwrap() },
            keys: Bytes::from(vec![0; result_bytes]),
        }
    }
}

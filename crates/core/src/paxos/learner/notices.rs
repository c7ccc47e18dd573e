//! Notifies the gateways of the outcomes of their commands.
//!
//! A caller's write is confirmed when its gateway gets a notice from any learner. The notices of
//! all slots that are delivered together are collected first, so that each gateway gets few
//! messages.

use std::collections::BTreeMap;

use super::Effect;
use crate::paxos::message::{Notice, Outbound, ToGateway};
use crate::types::planted::{Bug, planted};
use crate::types::{FormatVersion, LearnerId, NodeId};

/// The maximum number of notices (outcomes of commands) in one message to a gateway. Each takes
/// about 100 bytes.
pub(super) const NOTICES_PER_MESSAGE_MAX: usize = 4096;

/// The maximum size of the key-value results in one message. A single notice may exceed it.
const RESULT_BYTES_PER_MESSAGE_MAX: usize = 1 << 20;

/// The outcomes of commands that are waiting to be sent, grouped by the gateway that submitted
/// them.
#[derive(Debug, Default)]
pub(super) struct Notices {
    by_gateway: BTreeMap<NodeId, Vec<Notice>>,
    /// The format version after the last slot with a notice.
    format: FormatVersion,
}

impl Notices {
    /// Queues the outcome of a command for the `gateway` that submitted it. `format` is the
    /// format version after the command's slot.
    #[inline]
    pub(super) fn push(&mut self, gateway: NodeId, notice: Notice, format: FormatVersion) {
        self.format = format;
        self.by_gateway.entry(gateway).or_default().push(notice);
    }

    /// Sends the notices, unless `is_faulty` says that the learner's state may be wrong.
    pub(super) fn send_unless_faulty(self, me: LearnerId, is_faulty: bool, out: &mut Vec<Effect>) {
        if !is_faulty || planted(Bug::ConfirmInDispute) {
            self.send(me, out);
        }
    }

    /// Sends each gateway its notices, in messages of limited size.
    pub(super) fn send(self, me: LearnerId, out: &mut Vec<Effect>) {
        for (gateway, notices) in self.by_gateway {
            let mut send = |notices| {
                let message = ToGateway::Notices { learner: me, format: self.format, notices };
                out.push(Effect::Send(Outbound::Gateway(gateway, message)));
            };
            let mut page = Vec::new();
            let mut bytes = 0;
            for notice in notices {
                bytes += notice.keys.len();
                let is_full =
                    page.len() == NOTICES_PER_MESSAGE_MAX || bytes > RESULT_BYTES_PER_MESSAGE_MAX;
                if is_full && !page.is_empty() {
                    bytes = notice.keys.len();
                    send(std::mem::take(&mut page));
                }
                page.push(notice);
            }
            send(page);
        }
    }
}

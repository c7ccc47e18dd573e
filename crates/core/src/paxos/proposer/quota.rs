//! Puts the quota of the keys in force that the leader's configuration file names.

use crate::kv::{NamedQuota, Quota, Request};
use crate::types::{Batch, Bug, Command, CommandId, Operation, Sequence, SessionId, Slot, planted};

use super::{Phase, Proposer};

/// From this number the session of these commands is made. No format version has it.
const SESSION: u128 = 0x7369_7a65 << 96;

/// The quota in the file, and the one in the log.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    named: NamedQuota,
    /// The newest that a learner has reported, and the slot that it had delivered then.
    in_force: Option<(Slot, Quota)>,
    /// The slot of this leader's last proposal. An earlier report cannot show its effect.
    proposed: Slot,
}

impl Quotas {
    pub(super) const fn on_file(&mut self, named: NamedQuota) {
        self.named = named;
    }

    /// The proposer leads from now on. What it proposed as an earlier leader may not be chosen.
    pub(super) fn on_elected(&mut self) {
        self.proposed = Slot::ZERO;
    }

    /// A learner has said which quota is in force after `slot`.
    pub(super) fn on_report(&mut self, slot: Slot, quota: Option<Quota>) {
        if let Some(quota) = quota.filter(|_| self.in_force.is_none_or(|(known, _)| slot > known)) {
            self.in_force = Some((slot, quota));
        }
    }

    /// The request that puts the file's quota in force, if one is needed now.
    fn request(&self) -> Option<Request> {
        let (_, from) = self.in_force.filter(|(slot, _)| *slot >= self.proposed)?;
        let to = self.named.over(if planted(Bug::ProposeUnnamedQuota) { Quota::NEW } else { from });
        (to != from).then_some(Request::Resize { from, to })
    }
}

impl Proposer {
    /// A leader proposes the quota of its file, if another one is in force. Learners report none
    /// before format version 7, so all of them can read the request.
    pub(super) fn resize(&mut self) {
        let Some(request) = self.quotas.request() else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        if leading.is_draining() || leading.is_closed() {
            return;
        }
        self.quotas.proposed = leading.propose_alone(Batch::of(&[Command {
            id: CommandId { session: SessionId::by_hand(SESSION), sequence: Sequence(0) },
            lowest_open: Sequence(0),
            origin: self.config.me.node(),
            operation: Operation::Keys { request: request.to_bytes() },
        }]));
    }
}

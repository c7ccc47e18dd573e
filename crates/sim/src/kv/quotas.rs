//! Edits of the keys' quota in the configuration file. An edit reaches the proposers one by one.
//! The quotas are so small that writes are refused, and history is pushed out or expires.

use std::collections::BTreeMap;

use paxosd_core::kv::{NamedQuota, Quota};
use paxosd_core::paxos::proposer::Input;
use paxosd_core::types::NodeId;
use rand::RngExt;

use crate::host::Host;
use crate::rng::{Of, SimRng};
use crate::world::World;

/// The quotas in the files of one run.
#[derive(Debug)]
pub(super) struct QuotaFiles {
    /// Absent if nobody edits the file in this run.
    rng: Option<SimRng>,
    /// What the file names after the last edit.
    newest: NamedQuota,
    /// What each proposer's copy names.
    copies: BTreeMap<NodeId, NamedQuota>,
}

impl QuotaFiles {
    /// Every second run with keys has edits.
    pub(super) fn of(seed: u64) -> Self {
        let rng = seed.is_multiple_of(2).then(|| SimRng::new(seed, Of::Quotas));
        Self { rng, newest: NamedQuota::default(), copies: BTreeMap::new() }
    }

    /// What the file asks for, if another quota is `in_force`.
    pub(super) fn missing(&self, in_force: Option<Quota>) -> Option<String> {
        let in_force = in_force.filter(|it| self.newest.over(*it) != *it)?;
        Some(format!("the quota {:?} in place of {in_force:?}", self.newest))
    }
}

impl World {
    /// Sometimes edits the file, and lets the proposers read their copies.
    pub(super) fn edit_quota(&mut self) {
        let Some(keys) = &mut self.keys else { return };
        let QuotaFiles { rng: Some(rng), newest, copies } = &mut keys.quotas else { return };
        if !self.workload.is_quiet && rng.random_bool(0.08) {
            let max_bytes = rng.random_range(1_000..=4_000) << rng.random_range(0..=3);
            let history_ms = if rng.random_bool(0.2) { 0 } else { rng.random_range(200..=3_000) };
            *newest = NamedQuota {
                max_bytes: rng.random_bool(0.8).then_some(max_bytes),
                history_ms: rng.random_bool(0.7).then_some(history_ms),
            };
            keys.judge.on_named(*newest);
        }
        for (id, node) in &mut self.nodes {
            let Some(Host::Proposer(host)) = &mut node.host else { continue };
            let copy = copies.entry(*id).or_default();
            if rng.random_bool(0.5) {
                *copy = *newest;
            }
            host.proposer.step(self.now, Input::Quota(*copy), &mut Vec::new());
        }
    }
}

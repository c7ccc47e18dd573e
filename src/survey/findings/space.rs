//! A store or a disk that is nearly full, and machines that are too small for the store.

use super::{Findings, Picture, finding};
use crate::survey::ask::Seen;
use crate::survey::capacity::{KeyStore, Shortage};

impl Picture<'_> {
    pub(super) fn space(&self, found: &mut Findings) {
        let mut add = |nodes: &[&Seen], Shortage { kind, text, advice, value }| {
            found.certain.push(finding(kind, nodes, text, advice).with_value(value));
        };
        if let Some(shortage) = self.key_store().and_then(|keys| keys.shortage()) {
            add(&[], shortage);
        }
        for seen in self.nodes {
            let Some(state) = seen.state() else { continue };
            for shortage in state.capacity.machine_shortages(&seen.target.name) {
                add(&[seen], shortage);
            }
        }
    }

    /// The store of the learner that is furthest ahead.
    pub(in crate::survey) fn key_store(&self) -> Option<KeyStore> {
        let states = self.nodes.iter().filter_map(Seen::state);
        let stores = states.filter_map(|it| Some((it.delivered_slot, it.capacity.keys?)));
        stores.max_by_key(|(slot, _)| *slot).map(|(_, keys)| keys)
    }
}

//! Accounts for a database of etcd 3.4 that is ahead of its consistent index.
//!
//! etcd 3.4 saves its consistent index only when a key or a user changes. So its database may
//! already have the alarms and leases from a later entry of the tail, and a request that etcd has
//! rejected could succeed in the replay. That is possible only up to the first entry that changes a
//! key, because the database cannot be ahead of that entry.
//!
//! A compaction or the enabling of authentication can be ahead too. But those only make more
//! requests fail, and none of the requests before them has changed a key.

use std::collections::BTreeMap;

use paxosd_core::kv::{LeaseId, Store};
use prost::Message as _;

use super::Inexact;
use super::database::Alarms;
use super::raft::Entry;
use super::request::{LoggedRequest, Operation};
use crate::messages::{AlarmAction, AlarmRequest};

/// The first minor version that saves its consistent index with every change.
pub(super) const EXACT_INDEX_FROM: u64 = 5;

/// The entries of the tail that the database may or may not contain.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// The index of the last entry that clears an alarm whose earlier state is not known, or 0.
    last_disarm: u64,
    /// The index of the last grant of each lease.
    last_grants: BTreeMap<LeaseId, u64>,
}

impl Ahead {
    /// Examines `tail`, and adds the alarms that were active at the consistent index to `alarms`.
    /// `earlier` has the changes of alarms up to that index, as far as the log still has them.
    pub(super) fn new(tail: &[Entry], earlier: &[&AlarmRequest], alarms: &mut Alarms) -> Self {
        let last_change = |of: &AlarmRequest| {
            earlier.iter().rfind(|it| (it.alarm, it.memberID) == (of.alarm, of.memberID))
        };
        let mut ahead = Self::default();
        for entry in tail {
            let request = LoggedRequest::decode(entry.data.clone()).ok();
            match request.and_then(|request| request.operation) {
                Some(Operation::Grant(grant)) => {
                    ahead.last_grants.extend(LeaseId::new(grant.ID).map(|id| (id, entry.index)));
                }
                Some(Operation::Alarm(disarm)) if disarm.action == AlarmAction::Deactivate => {
                    let Some(members) = alarms.members_with(disarm.alarm) else { continue };
                    let action = last_change(&disarm).map(|change| change.action);
                    if action == Some(AlarmAction::Activate) {
                        members.insert(disarm.memberID);
                    } else if action.is_none() && !members.contains(&disarm.memberID) {
                        ahead.last_disarm = entry.index;
                    }
                }
                Some(_) | None => {}
            }
        }
        ahead
    }

    /// Fails if an alarm that the database no longer has may have rejected the entry at `index`.
    pub(super) const fn check_alarms(&self, index: u64) -> Result<(), Inexact> {
        if index < self.last_disarm { Err(Inexact::BeforeDisarm) } else { Ok(()) }
    }

    /// Returns whether the lease `id` may have been granted only after the entry at `index`. A
    /// lease that has keys is older, because those keys were written before the consistent index.
    pub(super) fn is_lease_doubtful(&self, index: u64, id: LeaseId, store: &Store) -> bool {
        self.last_grants.get(&id).is_some_and(|granted| index < *granted)
            && store.lease(id).is_some_and(|lease| lease.keys.is_empty())
    }
}

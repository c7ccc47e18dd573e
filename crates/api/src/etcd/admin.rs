//! Serves etcd's calls for the status, alarms and hashes.

use paxosd_core::kv::{Lookup, LookupContent};
use paxosd_core::types::Revision;
use paxosd_etcd::Error;
use paxosd_etcd::messages::{
    AlarmAction, AlarmRequest, AlarmResponse, HashKVRequest, HashKVResponse, HashResponse,
    StatusResponse,
};

use super::{EtcdCall, storage_version, unexpected_result_error};

/// Added to the reported database size, so that it is never 0. Tools divide by the size, and an
/// empty etcd database has a size too.
const EMPTY_DB_BYTES: u64 = 4096;

impl EtcdCall {
    /// Handles `Status`. The response reports Paxos slots as Raft indices, and the size of the keys
    /// and their history as the database size.
    pub(super) async fn status(&self) -> Result<StatusResponse, Error> {
        let found = self.look_up(Lookup::Size, false).await?;
        let LookupContent::Size(keys, history) = found.content else {
            return Err(unexpected_result_error());
        };
        let to_i64 = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let header = self.read_response_header(true, found.revision);
        let summary = self.service.kv.summary().await.unwrap_or_default();
        let leader = self.leader_member_id();
        Ok(StatusResponse {
            version: self.service.shared.config().client.etcd_version.clone(),
            dbSize: to_i64(EMPTY_DB_BYTES + keys + history),
            // Report `dbSizeInUse` equal to `dbSize`. A difference would make maintenance jobs
            // defragment, which frees nothing here.
            dbSizeInUse: to_i64(EMPTY_DB_BYTES + keys + history),
            leader: leader.unwrap_or(0),
            isLearner: self.is_etcd_learner(),
            raftIndex: summary.seen_slot,
            raftAppliedIndex: summary.delivered_slot,
            dbSizeQuota: to_i64(summary.quota_bytes),
            storageVersion: storage_version(&self.service.shared.config()),
            raftTerm: header.as_ref().map_or(0, |header| header.raft_term),
            errors: if leader.is_none() {
                vec![NO_LEADER_ERROR_TEXT.to_owned()]
            } else {
                Vec::new()
            },
            header,
        })
    }

    /// Handles `Alarm`. The list of alarms is always empty: a full store refuses writes only until
    /// keys are deleted, so there is nothing to disarm.
    pub(super) async fn alarms(&self, request: &AlarmRequest) -> Result<AlarmResponse, Error> {
        if request.action == AlarmAction::Activate {
            return Err(Error::unimplemented("alarms"));
        }
        let header = self.response_header(self.stale_revision().await?);
        Ok(AlarmResponse { header, alarms: Vec::new() })
    }

    /// Handles `HashKV`: hashes all keys as they were at the requested revision, or the newest if
    /// that is 0.
    pub(super) async fn hash(&self, request: &HashKVRequest) -> Result<HashKVResponse, Error> {
        let at = u64::try_from(request.revision).ok().filter(|revision| *revision > 0);
        let found = self.look_up(Lookup::Hash(at.map(Revision::new)), false).await?;
        let LookupContent::Hash(hash) = found.content else {
            return Err(unexpected_result_error());
        };
        let hash = u32::try_from(hash).map_err(|_| unexpected_result_error())?;
        let to_i64 = |revision: Revision| i64::try_from(revision.get()).unwrap_or(i64::MAX);
        Ok(HashKVResponse {
            header: self.read_response_header(true, found.revision),
            hash,
            compact_revision: to_i64(found.compacted),
            hash_revision: at.map_or(to_i64(found.revision), |at| to_i64(Revision::new(at))),
        })
    }

    /// Handles `Hash`: hashes all keys as they are now.
    pub(super) async fn hash_current_keys(&self) -> Result<HashResponse, Error> {
        let HashKVResponse { header, hash, .. } = self.hash(&HashKVRequest::default()).await?;
        Ok(HashResponse { header, hash })
    }
}

/// etcd's error text for a cluster without a leader.
pub(super) const NO_LEADER_ERROR_TEXT: &str = "etcdserver: no leader";

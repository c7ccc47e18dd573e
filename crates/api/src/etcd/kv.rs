//! Serves etcd's `Put`, `DeleteRange`, `Txn` and `Compact`.
//!
//! A write can be known to be applied although its result is lost. If the caller needs that result,
//! it gets etcd's timeout error, which says that the outcome is unknown.

use paxosd_core::kv::{
    Lookup, LookupContent, Op, OpResult, Refusal, Request as Change, RequestResult, Txn, TxnResult,
};
use paxosd_core::types::Revision;
use paxosd_etcd::Error;
use paxosd_etcd::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RequestOp, TxnRequest, TxnResponse,
};
use paxosd_node::client::Changed;
use prost::Message as _;

use super::{EtcdCall, unexpected_result_error};

impl EtcdCall {
    /// Handles `Put`: writes one key.
    pub(super) async fn put(&self, request: PutRequest) -> Result<PutResponse, Error> {
        let wants_previous = request.prev_kv;
        self.check_permissions(wants_previous, true)?;
        self.check_write_size(request.encoded_len())?;
        let (result, after) = self.apply_single_op(Op::Put(request.try_into()?)).await?;
        let header = self.response_header(after);
        match result {
            Some(OpResult::Put(previous)) => Ok(PutResponse { header, ..previous.into() }),
            // The write was applied, but its result with the previous value never reached this
            // node. The call still succeeds, because the caller did not ask for the previous value.
            None if !wants_previous => Ok(PutResponse { header, prev_kv: None }),
            Some(_) | None => Err(Error::timed_out()),
        }
    }

    /// Handles `DeleteRange`: deletes a key or a range of keys.
    pub(super) async fn delete(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Error> {
        self.check_permissions(request.prev_kv, true)?;
        let (result, after) = self.apply_single_op(Op::Delete(request.into())).await?;
        let Some(OpResult::Delete(result)) = result else { return Err(Error::timed_out()) };
        Ok(DeleteRangeResponse { header: self.response_header(after), ..result.into() })
    }

    /// Applies one operation as a transaction. Returns its result, or `None` if that was lost, and
    /// the revision after it.
    async fn apply_single_op(&self, op: Op) -> Result<(Option<OpResult>, Revision), Error> {
        let changed = self.apply_change(Change::Txn(Txn::of(vec![op]))).await?;
        let result = match changed.answer {
            Some(RequestResult::Txn(TxnResult { mut answers, .. })) => answers.pop(),
            Some(_) | None => None,
        };
        Ok((result, changed.after))
    }

    /// Handles `Txn`. A transaction that only reads does not go through the log.
    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        self.check_write_size(request.encoded_len())?;
        let is_linearizable = !has_only_serializable_reads(&request);
        let txn = Txn::try_from(request)?;
        self.check_permissions(txn.reads(), !txn.is_read_only())?;
        let (result, before, after) = if txn.is_read_only() {
            if !is_linearizable {
                self.service.stale_reads_allowed.cancelled().await;
            }
            let found = self.look_up(Lookup::Txn(txn), is_linearizable).await?;
            let LookupContent::Txn(result) = found.content else {
                return Err(unexpected_result_error());
            };
            (result, found.revision, found.revision)
        } else {
            match self.apply_change(Change::Txn(txn)).await? {
                Changed { answer: Some(RequestResult::Txn(result)), before, after } => {
                    (result, before, after)
                }
                Changed { .. } => return Err(Error::timed_out()),
            }
        };
        let header = self.read_response_header(!is_linearizable, after);
        Ok(TxnResponse { header, ..TxnResponse::new(result, before) })
    }

    /// Handles `Compact`: discards the history before the requested revision.
    pub(super) async fn compact(
        &self,
        request: &CompactionRequest,
    ) -> Result<CompactionResponse, Error> {
        let to = Revision::new(u64::try_from(request.revision).unwrap_or(0));
        let revision = match self.apply_change(Change::Compact(to)).await {
            // A new etcd accepts a compaction at revision 0, because it starts as compacted at -1.
            // This store starts at 0, so accept the call if nothing has been compacted yet.
            Err(error) if request.revision == 0 && error == Refusal::Compacted.into() => {
                let found = self.look_up(Lookup::Size, true).await?;
                (found.compacted == Revision::ZERO).then_some(found.revision).ok_or(error)?
            }
            changed => changed?.after,
        };
        Ok(CompactionResponse { header: self.response_header(revision) })
    }
}

/// Returns whether the caller accepts a stale result, which it does if every operation of the
/// transaction is a `serializable` read. As in etcd, a nested transaction is not such a read.
fn has_only_serializable_reads(request: &TxnRequest) -> bool {
    let accepts_stale =
        |op: &RequestOp| op.request_range.as_ref().is_some_and(|it| it.serializable);
    let mut ops = request.success.iter().chain(&request.failure);
    !request.success.is_empty() && ops.all(accepts_stale)
}

#[cfg(test)]
mod tests {
    use paxosd_etcd::messages::RangeRequest;

    use super::*;

    #[test]
    fn a_nested_read_is_linearizable_even_if_it_asks_for_less() {
        let txn = |op| TxnRequest { success: vec![op], ..TxnRequest::default() };
        let range = RangeRequest { serializable: true, ..RangeRequest::default() };
        let plain = txn(RequestOp { request_range: Some(range), ..RequestOp::default() });
        assert!(has_only_serializable_reads(&plain));
        let nested = txn(RequestOp { request_txn: Some(plain), ..RequestOp::default() });
        assert!(!has_only_serializable_reads(&nested));
    }
}

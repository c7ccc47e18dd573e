//! Writes of keys, transactions and compaction.

use paxosd_core::kv::{
    Answer, Lookup, LookupContent, Op, OpAnswer, Refusal, Request as Change, Txn, TxnAnswer,
};
use paxosd_core::types::Revision;
use paxosd_etcd::Error;
use paxosd_etcd::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RequestOp, TxnRequest, TxnResponse,
};
use paxosd_node::client::Changed;
use prost::Message as _;

use super::{Etcd, unexpected};

impl Etcd {
    pub(super) async fn put(&self, request: PutRequest) -> Result<PutResponse, Error> {
        let wants_previous = request.prev_kv;
        self.check_rights(wants_previous, true)?;
        self.check_length(request.encoded_len())?;
        let (answer, after) = self.apply(Op::Put(request.try_into()?)).await?;
        let header = self.header(after);
        match answer {
            Some(OpAnswer::Put(previous)) => Ok(PutResponse { header, ..previous.into() }),
            // It was written, and there is nothing more to say.
            None if !wants_previous => Ok(PutResponse { header, prev_kv: None }),
            Some(_) | None => Err(Error::timed_out()),
        }
    }

    pub(super) async fn delete(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Error> {
        self.check_rights(request.prev_kv, true)?;
        let (answer, after) = self.apply(Op::Delete(request.into())).await?;
        let Some(OpAnswer::Delete(answer)) = answer else { return Err(Error::timed_out()) };
        Ok(DeleteRangeResponse { header: self.header(after), ..answer.into() })
    }

    /// Applies one operation. Returns its answer, unless that was lost, and the revision after it.
    async fn apply(&self, op: Op) -> Result<(Option<OpAnswer>, Revision), Error> {
        let changed = self.change(Change::Txn(Txn::of(vec![op]))).await?;
        let answer = match changed.answer {
            Some(Answer::Txn(TxnAnswer { mut answers, .. })) => answers.pop(),
            Some(_) | None => None,
        };
        Ok((answer, changed.after))
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        self.check_length(request.encoded_len())?;
        let is_linearizable = !is_serializable(&request);
        let txn = Txn::try_from(request)?;
        self.check_rights(txn.reads(), !txn.is_read_only())?;
        let (answer, before, after) = if txn.is_read_only() {
            if !is_linearizable {
                self.service.first_read.cancelled().await;
            }
            let found = self.look_up(Lookup::Txn(txn), is_linearizable).await?;
            let LookupContent::Txn(answer) = found.content else { return Err(unexpected()) };
            (answer, found.revision, found.revision)
        } else {
            match self.change(Change::Txn(txn)).await? {
                Changed { answer: Some(Answer::Txn(answer)), before, after } => {
                    (answer, before, after)
                }
                Changed { .. } => return Err(Error::timed_out()),
            }
        };
        let header = self.header_of_read(!is_linearizable, after);
        Ok(TxnResponse { header, ..TxnResponse::new(answer, before) })
    }

    pub(super) async fn compact(
        &self,
        request: &CompactionRequest,
    ) -> Result<CompactionResponse, Error> {
        let to = Revision::new(u64::try_from(request.revision).unwrap_or(0));
        let revision = match self.change(Change::Compact(to)).await {
            // A new etcd counts as compacted at -1, and this store at 0.
            Err(error) if request.revision == 0 && error == Refusal::Compacted.into() => {
                let found = self.look_up(Lookup::Size, true).await?;
                (found.compacted == Revision::ZERO).then_some(found.revision).ok_or(error)?
            }
            changed => changed?.after,
        };
        Ok(CompactionResponse { header: self.header(revision) })
    }
}

/// Whether the caller takes an answer that may be late: it says so in every read.
fn is_serializable(request: &TxnRequest) -> bool {
    let takes_late = |op: &RequestOp| match op {
        RequestOp { request_range: Some(range), .. } => range.serializable,
        RequestOp { request_txn: Some(txn), .. } => is_serializable(txn),
        RequestOp { .. } => false,
    };
    let mut ops = request.success.iter().chain(&request.failure);
    !request.success.is_empty() && ops.all(takes_late)
}

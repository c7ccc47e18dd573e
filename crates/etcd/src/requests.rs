//! Converts etcd's request messages into requests to the key-value store.

use bytes::Bytes;
use paxosd_core::kv::{
    self, Attach, Content, Delete, KeyRange, LeaseId, Op, Put, Range, Relation, Sort, SortBy,
    Target, Txn, Watch, Window,
};
use paxosd_core::types::Revision;

use super::error::Error;
use super::messages::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, FilterType, PutRequest,
    RangeRequest, RequestOp, SortOrder, SortTarget, TxnRequest, WatchCreateRequest,
};

impl TryFrom<RangeRequest> for Range {
    type Error = Error;

    fn try_from(request: RangeRequest) -> Result<Self, Error> {
        let bound = |number: i64| (number != 0).then(|| revision_or_zero(number));
        let content = match (request.count_only, request.keys_only) {
            (true, _) => Content::Count,
            (false, true) => Content::Keys,
            (false, false) => Content::Whole,
        };
        Ok(Self {
            keys: KeyRange::new(request.key, request.range_end),
            at: (request.revision > 0).then(|| revision_or_zero(request.revision)),
            limit: u64::try_from(request.limit).ok().filter(|limit| *limit > 0),
            sort: convert_sort_options(request.sort_order, request.sort_target)?,
            modified: Window {
                first: bound(request.min_mod_revision),
                last: bound(request.max_mod_revision),
            },
            created: Window {
                first: bound(request.min_create_revision),
                last: bound(request.max_create_revision),
            },
            content,
        })
    }
}

/// Converts etcd's sort options. `None` means the natural order of keys. As in etcd, any other
/// target without an order sorts in ascending order.
fn convert_sort_options(order: SortOrder, target: SortTarget) -> Result<Option<Sort>, Error> {
    let unknown = || Error::invalid("etcdserver: invalid sort option");
    let by = match target {
        SortTarget::Key => SortBy::Key,
        SortTarget::Version => SortBy::Version,
        SortTarget::Create => SortBy::Created,
        SortTarget::Mod => SortBy::Modified,
        SortTarget::Value => SortBy::Value,
        SortTarget::Other(_) => return Err(unknown()),
    };
    match order {
        SortOrder::None if by == SortBy::Key => Ok(None),
        SortOrder::None | SortOrder::Ascend => Ok(Some(Sort { by, is_descending: false })),
        SortOrder::Descend => Ok(Some(Sort { by, is_descending: true })),
        SortOrder::Other(_) => Err(unknown()),
    }
}

impl TryFrom<PutRequest> for Put {
    type Error = Error;

    fn try_from(request: PutRequest) -> Result<Self, Error> {
        let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
        if key.is_empty() {
            return Err(kv::Refusal::EmptyKey.into());
        }
        if ignore_value && !value.is_empty() {
            return Err(Error::invalid("etcdserver: value is provided"));
        }
        if ignore_lease && lease != 0 {
            return Err(Error::invalid("etcdserver: lease is provided"));
        }
        let lease = match LeaseId::new(lease) {
            Some(lease) => Attach::To(lease),
            None if ignore_lease => Attach::Keep,
            None => Attach::None,
        };
        Ok(Self { key, value: (!ignore_value).then_some(value), lease, returns_previous: prev_kv })
    }
}

impl From<DeleteRangeRequest> for Delete {
    fn from(request: DeleteRangeRequest) -> Self {
        let DeleteRangeRequest { key, range_end, prev_kv } = request;
        Self { keys: KeyRange::new(key, range_end), returns_previous: prev_kv }
    }
}

impl TryFrom<TxnRequest> for Txn {
    type Error = Error;

    fn try_from(request: TxnRequest) -> Result<Self, Error> {
        let TxnRequest { compare, success, failure } = request;
        let ops = |ops: Vec<RequestOp>| -> Result<Vec<Op>, Error> {
            ops.into_iter().map(Op::try_from).collect()
        };
        let compares = compare.into_iter().map(kv::Compare::try_from);
        Ok(Self {
            compares: compares.collect::<Result<_, _>>()?,
            then: ops(success)?,
            or_else: ops(failure)?,
        })
    }
}

impl TryFrom<RequestOp> for Op {
    type Error = Error;

    fn try_from(op: RequestOp) -> Result<Self, Error> {
        match op {
            RequestOp { request_range: Some(range), .. } => range.try_into().map(Self::Range),
            RequestOp { request_put: Some(put), .. } => put.try_into().map(Self::Put),
            RequestOp { request_delete_range: Some(delete), .. } => Ok(Self::Delete(delete.into())),
            RequestOp { request_txn: Some(txn), .. } => txn.try_into().map(Self::Txn),
            // etcd returns this error for an empty operation.
            RequestOp { .. } => Err(kv::Refusal::KeyNotFound.into()),
        }
    }
}

impl TryFrom<Compare> for kv::Compare {
    type Error = Error;

    fn try_from(compare: Compare) -> Result<Self, Error> {
        let unknown = || Error::invalid("paxosd does not know this kind of compare");
        let number = Option::<i64>::unwrap_or_default;
        Ok(Self {
            relation: match compare.result {
                CompareResult::Equal => Relation::Equal,
                CompareResult::Greater => Relation::Greater,
                CompareResult::Less => Relation::Less,
                CompareResult::NotEqual => Relation::NotEqual,
                CompareResult::Other(_) => return Err(unknown()),
            },
            target: match compare.target {
                CompareTarget::Version => Target::Version(number(compare.version)),
                CompareTarget::Create => Target::Created(number(compare.create_revision)),
                CompareTarget::Mod => Target::Modified(number(compare.mod_revision)),
                CompareTarget::Value => Target::Value(compare.value.unwrap_or_default()),
                CompareTarget::Lease => Target::Lease(number(compare.lease)),
                CompareTarget::Other(_) => return Err(unknown()),
            },
            keys: KeyRange::new(compare.key, compare.range_end),
        })
    }
}

/// Converts the request to create a watch. An empty key stands for the smallest possible key.
///
/// # Errors
/// If the range cannot contain any key. The error is etcd's text for that case.
pub fn watch(request: &WatchCreateRequest) -> Result<Watch, &'static str> {
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    let keys = KeyRange::new(key, request.range_end.clone());
    if matches!(&keys, KeyRange::Between(first, end) if first >= end) {
        return Err("mvcc: watcher range is empty");
    }
    Ok(Watch {
        keys,
        puts: !request.filters.contains(&FilterType::NoPut),
        deletions: !request.filters.contains(&FilterType::NoDelete),
        with_previous: request.prev_kv,
    })
}

/// Returns the value of etcd's `range_end` field that represents `keys`.
pub(crate) fn range_end(keys: &KeyRange) -> Bytes {
    match keys {
        KeyRange::One(_) => Bytes::new(),
        KeyRange::Between(_, end) => end.clone(),
        KeyRange::From(_) => Bytes::from_static(&[0]),
    }
}

/// Converts a revision. A negative number becomes 0, which is before all revisions.
fn revision_or_zero(number: i64) -> Revision {
    Revision::new(u64::try_from(number).unwrap_or(0))
}

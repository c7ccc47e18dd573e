//! Rejects requests that are small on the wire, but would take much memory to decode. An empty
//! operation of a transaction takes two bytes in a request, and hundreds in memory.

use paxosd_core::kv::Refusal;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::error::Error;

/// The maximum number of objects in a request. With the default limits, the largest valid
/// transaction with two levels of nesting has fewer.
const REQUEST_OBJECTS_MAX: usize = 50_000;

/// The tags of `TxnRequest.success` and `TxnRequest.failure`.
const BRANCH_TAGS: [u32; 2] = [2, 3];

/// The tag of `RequestOp.request_txn`, which holds a nested transaction.
const NESTED_TXN_TAG: u32 = 4;

/// Checks that a JSON request does not have too many objects, by counting opening braces.
///
/// # Errors
/// If the request has too many objects.
pub fn weigh_json(request: &[u8]) -> Result<(), Error> {
    if request.len() > REQUEST_OBJECTS_MAX
        && request.split(|byte| *byte == b'{').nth(REQUEST_OBJECTS_MAX + 1).is_some()
    {
        return Err(Refusal::TooManyOperations.into());
    }
    Ok(())
}

/// Checks that a protobuf transaction does not have too many objects, without decoding it. Other
/// requests need no check, because they cannot contain nested lists.
///
/// # Errors
/// If the transaction has too many operations and conditions, or is invalid.
pub fn weigh_txn(txn: &[u8]) -> Result<(), Error> {
    if txn.len() <= REQUEST_OBJECTS_MAX {
        return Ok(());
    }
    // The messages still to scan, each with `true` for a transaction and `false` for an operation.
    let mut unread = vec![(txn, true)];
    let mut objects = 0;
    while let Some((mut message, is_txn)) = unread.pop() {
        while !message.is_empty() {
            let Some((tag, content)) = next_field(&mut message)? else { continue };
            if is_txn && BRANCH_TAGS.contains(&tag) || !is_txn && tag == NESTED_TXN_TAG {
                unread.push((content, !is_txn));
            }
            objects += 1;
            if objects > REQUEST_OBJECTS_MAX {
                return Err(Refusal::TooManyOperations.into());
            }
        }
    }
    Ok(())
}

/// Removes the first field from `message`. Returns its tag and content if it is length-delimited,
/// and so might be a nested message.
fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>, Error> {
    let invalid = |error: prost::DecodeError| Error::invalid(error.to_string());
    let (tag, wire) = decode_key(message).map_err(invalid)?;
    if wire != WireType::LengthDelimited {
        skip_field(wire, tag, message, DecodeContext::default()).map_err(invalid)?;
        return Ok(None);
    }
    let length = usize::try_from(decode_varint(message).map_err(invalid)?).unwrap_or(usize::MAX);
    let content = message.split_off(..length);
    Ok(Some((tag, content.ok_or_else(|| Error::invalid("the message is not complete"))?)))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::messages::{Compare, PutRequest, RequestOp, TxnRequest};

    fn nested(count: usize, txn: TxnRequest) -> TxnRequest {
        let op = RequestOp { request_txn: Some(txn), ..RequestOp::default() };
        TxnRequest { failure: vec![op; count], ..TxnRequest::default() }
    }

    fn puts(count: usize, bytes: usize) -> TxnRequest {
        let put = PutRequest { value: vec![0; bytes].into(), ..PutRequest::default() };
        let op = RequestOp { request_put: Some(put), ..RequestOp::default() };
        TxnRequest { success: vec![op; count], ..TxnRequest::default() }
    }

    #[test]
    fn operations_count_however_deep_they_are() {
        let many = nested(40, nested(40, puts(40, 0))).encode_to_vec();
        assert_eq!(weigh_txn(&many), Err(Refusal::TooManyOperations.into()));
    }

    #[test]
    fn the_largest_valid_transaction_with_two_levels_passes() {
        let full = |ops: Vec<RequestOp>| TxnRequest {
            compare: vec![Compare::default(); 64],
            success: ops.clone(),
            failure: ops,
        };
        let txn = full(nested(64, full(puts(64, 1).success)).failure);
        assert_eq!(weigh_txn(&txn.encode_to_vec()), Ok(()));
        assert_eq!(weigh_json(&serde_json::to_vec(&txn).unwrap()), Ok(()));
    }

    #[test]
    fn long_values_do_not_count_and_a_cut_request_is_invalid() {
        let long = puts(128, REQUEST_OBJECTS_MAX).encode_to_vec();
        assert_eq!(weigh_txn(&long), Ok(()));
        let cut = weigh_txn(long.split_last().unwrap().1);
        assert_eq!(cut, Err(Error::invalid("the message is not complete")));
    }
}

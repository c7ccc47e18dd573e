//! Recognises the encoded commands that leases depend on: renewals, and ticks of the lease clock.
//!
//! A lease must not expire only because its renewal waits behind large writes, so these commands
//! overtake other commands. The checks look at the encoded bytes, and decode only likely
//! candidates.

use bytes::Bytes;

use super::command::{
    COMMAND_HEADER_BYTES, KEYS, OPEN, PASS_BYTES, PASS_PREFIX_CODE, RENEW_REQUEST_CODE,
    TICK_REQUEST_CODE,
};
use crate::kv::Request;
use crate::types::Operation;
use crate::types::planted::{Bug, planted};

/// The code of `Request::Within`, which wraps the request of a caller who is limited to some keys.
const WITHIN_REQUEST_CODE: u8 = 10;

impl Operation {
    /// Returns whether the operation renews a lease.
    #[must_use]
    pub fn is_renewal(&self) -> bool {
        if let Self::WithPass { operation, .. } = self {
            return operation.is_renewal();
        }
        matches!(self, Self::Keys { request } if is_renewal(request, request))
    }
}

/// Returns whether a gateway's encoded command renews a lease, or opens a session, which a renewal
/// needs first.
pub(in crate::paxos) fn is_urgent(command: &Bytes) -> bool {
    let has_pass = command.get(COMMAND_HEADER_BYTES) == Some(&PASS_PREFIX_CODE);
    match command.get(COMMAND_HEADER_BYTES + if has_pass { PASS_BYTES } else { 0 }..) {
        Some([OPEN]) => true,
        Some([KEYS, request @ ..]) => is_renewal(command, request),
        _ => false,
    }
}

/// If the encoded command is a tick of the lease clock, returns the number of the preceding tick.
pub(in crate::paxos) fn tick_after(command: &Bytes) -> Option<u64> {
    let [KEYS, TICK_REQUEST_CODE, ..] = command.get(COMMAND_HEADER_BYTES..)? else { return None };
    let request = Request::decode(command.slice(COMMAND_HEADER_BYTES + 1..));
    if let Ok(Request::Tick(tick)) = request { Some(tick.after) } else { None }
}

/// Returns whether the encoded `request`, which must be a slice of `bytes`, renews a lease. A
/// renewal can be wrapped in a `Within` request. To save work, such a wrapper is decoded only if it
/// ends with the renewal's code and a lease id of 8 bytes.
fn is_renewal(bytes: &Bytes, request: &[u8]) -> bool {
    match request {
        _ if planted(Bug::RenewBehindWrites) => false,
        [RENEW_REQUEST_CODE, ..] => true,
        [WITHIN_REQUEST_CODE, .., RENEW_REQUEST_CODE, _, _, _, _, _, _, _, _] => matches!(
            Request::decode(bytes.slice_ref(request)),
            Ok(Request::Within(_, inner)) if matches!(*inner, Request::Renew(_))
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{KeyRange, LeaseId, Op, Put, Txn};
    use crate::paxos::fixture::node;
    use crate::types::{Command, CommandId, Pass, Sequence, SessionId};

    #[test]
    fn renewals_of_all_callers_are_urgent_and_a_put_that_ends_like_one_is_not() {
        let within =
            |request| Request::Within(vec![KeyRange::prefix("a".into())], Box::new(request));
        let renewal = Request::Renew(LeaseId::new(7).unwrap());
        let or_else = vec![Op::Put(Put::new("a", vec![RENEW_REQUEST_CODE; 20]))];
        let put = Request::Txn(Txn { compares: Vec::new(), then: Vec::new(), or_else });
        for (request, wanted) in
            [(renewal.clone(), true), (within(renewal), true), (within(put), false)]
        {
            let plain = Operation::Keys { request: request.to_bytes() };
            let passed = Operation::WithPass { pass: Pass::File, operation: plain.clone().into() };
            for operation in [plain, passed] {
                assert_eq!(operation.is_renewal(), wanted);
                let id = CommandId { session: SessionId::first_of([1; 16]), sequence: Sequence(1) };
                let command = Command { id, lowest_open: id.sequence, origin: node(1), operation };
                assert_eq!(is_urgent(&command.to_bytes()), wanted);
            }
        }
    }
}

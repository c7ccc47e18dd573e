//! Measures requests after encoding, and words the refusals of those that are too large.
//!
//! The length of a body says little about its command. A key stands in the URL, or a transaction
//! names it once and compares it five times.

use bytes::Bytes;

use crate::config::{Config, Limits};
use crate::http::Problem;

/// The most bytes that a command needs besides its values or its request to the keys.
const HEAD_BYTES: usize = 64;

/// Bytes that a command needs for the length of each value.
const LENGTH_BYTES: usize = 4;

/// Calls between nodes may always be this long. They use HTTP, so they need not fit into a frame,
/// and every gossip message and every watch is shorter.
const NODE_CALL_BYTES_MIN: usize = 4 << 20;

/// The longest body of a call from another node. The limit for callers does not apply: an encoded
/// read can be longer than the request that it came from.
pub(super) fn node_call_bytes_max(config: &Config) -> usize {
    config.command_bytes_max().max(NODE_CALL_BYTES_MIN)
}

/// Checks that the command for these values fits into a message and a segment.
pub(in crate::node) fn check_values(config: &Config, values: &[Bytes]) -> Result<(), Problem> {
    let bytes: usize = values.iter().map(|value| LENGTH_BYTES + value.len()).sum();
    check(HEAD_BYTES + bytes, config.command_bytes_max())
}

/// The same for an encoded request to the keys.
pub(in crate::node) fn check_change(config: &Config, request: &[u8]) -> Result<(), Problem> {
    check(HEAD_BYTES + request.len(), config.command_bytes_max())
}

/// Checks that a learner takes this encoded read.
pub(in crate::node) fn check_lookup(config: &Config, lookup: &[u8]) -> Result<(), Problem> {
    check(lookup.len(), node_call_bytes_max(config))
}

/// The error for a write with `count` values, which is more than `limits` allow.
pub(in crate::node) fn too_many_values(limits: &Limits, count: usize) -> Problem {
    let (most, count) = (wide(limits.request_values), wide(count));
    // Released programs read the two numbers from `limit_bytes` and `size_bytes`, so these stay.
    Problem::payload_too_large("limits.request_values", most, Some(count))
        .detail(format!("the request has {count} values; limits.request_values allows {most}"))
        .member("limit_values", most)
        .member("size_values", count)
        .hint("send the values in several requests, or as a stream of lines")
}

/// The error for a value of `bytes` bytes, which is more than `limits` allow.
pub(in crate::node) fn value_too_large(limits: &Limits, bytes: usize) -> Problem {
    let most = limits.value_bytes;
    Problem::payload_too_large("limits.value_bytes", wide(most), Some(wide(bytes)))
        .detail(format!("a value has {bytes} bytes; limits.value_bytes allows {most}"))
}

/// The error for a command that fits the limit of this node, but not that of the leader.
pub(in crate::node) fn too_large_for_leader(config: &Config) -> Problem {
    Problem::payload_too_large("limits.frame_bytes_max", wide(config.command_bytes_max()), None)
        .detail("after encoding, the request is longer than the leader's limit allows")
        .hint("send less, or give all nodes the same limits.frame_bytes_max")
}

fn check(bytes: usize, bytes_max: usize) -> Result<(), Problem> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Problem::payload_too_large("limits.frame_bytes_max", wide(bytes_max), Some(wide(bytes)))
        .detail(format!(
            "the request has {bytes} bytes after encoding; limits.frame_bytes_max allows \
             {bytes_max}"
        ))
        .hint("use shorter keys and values, or fewer of them; a condition repeats its key"))
}

fn wide(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{
        Command, CommandId, IdempotencyKey, NodeId, Operation, Sequence, SessionId,
    };

    #[test]
    fn no_command_is_longer_than_it_is_measured() {
        let length = |operation| {
            let id = CommandId { session: SessionId::by_hand(1), sequence: Sequence(1) };
            let origin = NodeId::new(1).unwrap();
            Command { id, lowest_open: Sequence(1), origin, operation }.to_bytes().len()
        };
        let key = Some(IdempotencyKey::of(b"key"));
        let write = length(Operation::Write { key, values: vec![Bytes::new(); 100] });
        assert!(write <= HEAD_BYTES + 100 * LENGTH_BYTES, "{write}");
        assert!(length(Operation::Keys { request: Bytes::new() }) <= HEAD_BYTES);
    }
}

//! Measures requests after encoding, and refuses those that are too large.
//!
//! The length of an HTTP body says little about the length of its command. A key may be in the URL
//! instead, or a transaction may name it once and compare it five times.

use bytes::Bytes;
use paxosd_config::Config;
use paxosd_core::paxos::codec::command::GUARDS_BYTES_MAX;

use super::CallError;

/// An upper bound on the bytes that a command needs in addition to its values or its key-value
/// request.
const COMMAND_HEADER_BYTES_MAX: usize = 64;

/// Bytes that a command needs for the length of each value.
const VALUE_LENGTH_PREFIX_BYTES: usize = 4;

/// The lowest size limit for HTTP calls between nodes, whatever the configured frame size. These
/// calls need not fit into a frame. Every gossip message and every watch request is shorter than
/// this.
const NODE_CALL_LIMIT_MIN_BYTES: usize = 4 << 20;

/// Returns the maximum body size of an HTTP call from another node. The limit for external callers
/// does not apply, because an encoded read can be longer than the request that it came from.
#[must_use]
pub fn node_call_bytes_max(config: &Config) -> usize {
    config.command_bytes_max().max(NODE_CALL_LIMIT_MIN_BYTES)
}

/// Checks that the command for these values fits into a message between nodes, and into a journal
/// segment.
pub(super) fn check_values_size(
    config: &Config,
    values: &[Bytes],
    has_guards: bool,
) -> Result<(), CallError> {
    let bytes: usize = values.iter().map(|value| VALUE_LENGTH_PREFIX_BYTES + value.len()).sum();
    let guards_bytes = if has_guards { GUARDS_BYTES_MAX } else { 0 };
    check_size(COMMAND_HEADER_BYTES_MAX + guards_bytes + bytes, config.command_bytes_max())
}

/// Checks that the command for this encoded key-value request fits into a message between nodes,
/// and into a journal segment.
pub(super) fn check_change_size(config: &Config, request: &[u8]) -> Result<(), CallError> {
    check_size(COMMAND_HEADER_BYTES_MAX + request.len(), config.command_bytes_max())
}

/// Checks that this encoded lookup is short enough for a learner to accept.
pub(super) fn check_lookup_size(config: &Config, lookup: &[u8]) -> Result<(), CallError> {
    check_size(lookup.len(), node_call_bytes_max(config))
}

fn check_size(bytes: usize, bytes_max: usize) -> Result<(), CallError> {
    if bytes <= bytes_max { Ok(()) } else { Err(CallError::TooLarge { bytes, bytes_max }) }
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::{
        Command, CommandId, IdempotencyKey, NodeId, Operation, Pass, Sequence, SessionId,
    };

    use super::*;

    #[test]
    fn no_command_is_longer_than_it_is_measured() {
        let length = |operation: Operation| {
            let operation = operation.with_pass(Some(Pass::File));
            let id = CommandId { session: SessionId::by_hand(1), sequence: Sequence(1) };
            let origin = NodeId::new(1).unwrap();
            Command { id, lowest_open: Sequence(1), origin, operation }.to_bytes().len()
        };
        let key = Some(IdempotencyKey::of(b"key"));
        let write = length(Operation::Write { key, guards: None, values: vec![Bytes::new(); 100] });
        assert!(write <= COMMAND_HEADER_BYTES_MAX + 100 * VALUE_LENGTH_PREFIX_BYTES, "{write}");
        assert!(length(Operation::Keys { request: Bytes::new() }) <= COMMAND_HEADER_BYTES_MAX);
    }
}

//! Validates a received record of a node: its id, role, address and metadata. A valid record can
//! still contradict the table, which `table` checks.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use crate::types::NodeId;

use super::config::{
    METADATA_KEY_BYTES_MAX, METADATA_KEYS_MAX, METADATA_VALUE_BYTES_MAX, NUMBER_MAX,
};
use super::member::{Address, Member};
use super::message::NodeRecord;

/// A metadata value that a node has published, with the node's heartbeat counter at the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MetadataValue {
    pub(super) value: String,
    pub(super) version: u64,
}

/// What a gossip message says about one node, after validation.
#[derive(Debug, Clone)]
pub(super) struct Record {
    /// The node's id, role and address.
    pub(super) member: Member,
    /// Identifies the node's current run. It increases at each start of the node.
    pub(super) incarnation: u64,
    /// The node's heartbeat counter, which increases within one incarnation.
    pub(super) version: u64,
    /// The key-value pairs that the node has published by gossip.
    pub(super) metadata: BTreeMap<String, MetadataValue>,
    /// How old the node's last heartbeat was when the record was sent.
    pub(super) age: Duration,
}

/// Whether this metadata is allowed.
pub(super) fn is_valid_metadata(key: &str, value: &str) -> bool {
    let key_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    (1..=METADATA_KEY_BYTES_MAX).contains(&key.len())
        && key.bytes().all(key_byte)
        && value.len() <= METADATA_VALUE_BYTES_MAX
        && !value.chars().any(char::is_control)
}

impl Record {
    /// Validates the record `wire`, which the message lists under `key`. The error contains the id
    /// of the node that the record was about, or `None` if `key` is not an id.
    pub(super) fn validate(key: &str, wire: &NodeRecord) -> Result<Self, Option<NodeId>> {
        let id = key.parse().ok().and_then(|number| NodeId::new(number).ok());
        let Some(id) = id else { return Err(None) };
        Self::from_wire(id, wire).ok_or(Some(id))
    }

    fn from_wire(id: NodeId, wire: &NodeRecord) -> Option<Self> {
        let role = wire.role.parse().ok()?;
        let host = wire.address.parse().ok()?;
        let port = NonZeroU16::new(wire.port)?;
        let is_valid = wire.id.is_none_or(|claimed| claimed == u64::from(id.get()))
            && wire.incarnation <= NUMBER_MAX
            && wire.version <= NUMBER_MAX
            && wire.metadata.len() <= METADATA_KEYS_MAX;
        if !is_valid {
            return None;
        }
        let mut metadata = BTreeMap::new();
        for (key, value) in &wire.metadata {
            let value = value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned);
            let version = wire.metadata_versions.get(key).copied().unwrap_or(wire.version);
            if version > wire.version || !is_valid_metadata(key, &value) {
                return None;
            }
            metadata.insert(key.clone(), MetadataValue { value, version });
        }
        Some(Self {
            member: Member {
                id,
                role,
                address: Address { host, port },
                monitor_port: wire.monitor_port.and_then(NonZeroU16::new),
            },
            incarnation: wire.incarnation,
            version: wire.version,
            metadata,
            age: Duration::from_millis(wire.age_ms),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid_record() -> NodeRecord {
        NodeRecord {
            id: Some(7),
            role: "learner".into(),
            address: "learner7".into(),
            port: 7000,
            metadata: BTreeMap::from([("state".into(), "ready".into())]),
            version: 3,
            ..NodeRecord::default()
        }
    }

    #[test]
    fn a_valid_record_is_accepted() {
        let record = Record::validate("7", &valid_record()).unwrap();
        assert_eq!(record.metadata["state"], MetadataValue { value: "ready".into(), version: 3 });
    }

    #[test]
    fn a_record_with_an_invalid_field_is_refused() {
        let faults: [fn(&mut NodeRecord); 9] = [
            |wire| wire.id = Some(8),
            |wire| wire.role = "leader".into(),
            |wire| wire.address = "a b".into(),
            |wire| wire.port = 0,
            |wire| wire.incarnation = NUMBER_MAX + 1,
            |wire| wire.version = NUMBER_MAX + 1,
            |wire| wire.metadata = BTreeMap::from([("state".into(), "x".repeat(129).into())]),
            |wire| wire.metadata_versions = BTreeMap::from([("state".into(), 4)]),
            |wire| {
                for key in 0..METADATA_KEYS_MAX {
                    wire.metadata.insert(format!("k{key}"), "v".into());
                }
            },
        ];
        for (index, fault) in faults.iter().enumerate() {
            let mut wire = valid_record();
            fault(&mut wire);
            assert_eq!(
                Record::validate("7", &wire).unwrap_err().unwrap().get(),
                7,
                "fault {index}"
            );
        }
        assert!(Record::validate("100", &valid_record()).unwrap_err().is_none());
    }
}

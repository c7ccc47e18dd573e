//! The settings of gossip, and its fixed limits.

use std::time::Duration;

/// The largest incarnation, version and proposal number that is accepted. All JSON readers can
/// represent integers up to this one exactly.
pub const NUMBER_MAX: u64 = (1 << 53) - 1;
/// Maximum number of metadata keys of a node.
pub const METADATA_KEYS_MAX: usize = 16;
/// Maximum length of a metadata key, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 32;
/// Maximum length of a metadata value, in bytes.
pub const METADATA_VALUE_BYTES_MAX: usize = 128;

/// The settings of gossip.
#[derive(Debug, Clone, PartialEq)]
pub struct GossipConfig {
    /// The name of the cluster. Messages of other clusters are refused.
    pub cluster: String,
    /// The average time between two gossip rounds. Each interval varies randomly by up to a tenth.
    pub interval: Duration,
    /// With how many live nodes this node exchanges gossip in each round.
    pub fanout: usize,
    /// The minimum silence before a node is suspected.
    pub suspect_after: Duration,
    /// The minimum silence before a node counts as dead.
    pub dead_after: Duration,
    /// How long a node must be silent before it is forgotten, if the configuration does not list
    /// it.
    pub forget_after: Duration,
    /// The value of phi, the failure detector's suspicion level, at which a node is suspected. Only
    /// one in 10^phi gaps between the heartbeats of a live node is that long.
    pub suspect_phi: f64,
    /// The value of phi, the failure detector's suspicion level, at which a node counts as dead.
    pub dead_phi: f64,
    /// Maximum number of nodes that gossip keeps track of, including this one. There are at most 99
    /// ids.
    pub members_max: usize,
    /// Maximum bytes of node records in one message. Records that do not fit follow in later
    /// messages.
    pub records_bytes_max: usize,
    /// After this time without a reply, the next exchange with the same address can start.
    pub exchange_timeout: Duration,
}

impl GossipConfig {
    /// The defaults for the cluster `cluster`. A silent node is suspected after about 1 s, and
    /// counts as dead after about 3 s.
    #[must_use]
    pub fn new(cluster: impl Into<String>) -> Self {
        Self {
            cluster: cluster.into(),
            interval: Duration::from_millis(200),
            fanout: 3,
            suspect_after: Duration::from_secs(1),
            dead_after: Duration::from_secs(3),
            forget_after: Duration::from_secs(3600),
            suspect_phi: 2.0,
            dead_phi: 6.0,
            members_max: 99,
            records_bytes_max: 48 * 1024,
            exchange_timeout: Duration::from_secs(2),
        }
    }
}

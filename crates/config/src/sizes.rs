//! Size limits that are derived from the settings.

use paxosd_core::kv::TxnLimits;

use super::Config;

/// The bytes that a message between nodes, or a segment file on disk, needs in addition to a single
/// command. The largest part is the summary at the start of a segment file, which names up to 99
/// members.
const COMMAND_OVERHEAD_BYTES: usize = 8 << 10;

impl Config {
    /// How large the transactions of this node's callers may be.
    #[must_use]
    pub const fn txn_limits(&self) -> TxnLimits {
        TxnLimits::new(self.txn.operations, self.txn.answer_bytes)
    }

    /// The maximum size of an encoded command, in bytes. Such a command fits into a message between
    /// nodes. It also fits into a segment file on disk, because a segment is at least as large as a
    /// message.
    #[must_use]
    pub const fn command_bytes_max(&self) -> usize {
        self.limits.frame_bytes_max.saturating_sub(COMMAND_OVERHEAD_BYTES)
    }
}

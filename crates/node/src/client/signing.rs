//! Decides whether a change of keys carries the signature of its caller (ADR 0079).
//!
//! Learners refuse a signed request until format version 11 is in force, and a client node does not
//! know which version is in force. So the node signs unless it has a reason to expect a refusal,
//! and repeats a refused request without the signature. A wrong guess costs one more round of
//! consensus, or leaves one version without its caller.

use std::time::Duration;

use paxosd_core::kv::{Request, Writer};
use paxosd_core::types::FormatVersion;
use paxosd_core::types::locks::Mutex;
use tokio::time::Instant;

use crate::Shared;
use crate::activity::CallerId;

/// How long a node sends no signatures after the learners have refused one.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(1);

/// What a client node has learned about the learners' support for signatures.
#[derive(Debug, Default)]
pub(super) struct Signing(Mutex<Support>);

#[derive(Debug, Clone, Copy, Default)]
enum Support {
    #[default]
    Unknown,
    RefusedAt(Instant),
    /// A signed request was applied. The format version never decreases, so this is final.
    Confirmed,
}

impl Signing {
    /// Returns the signature for `change` by the caller that this task serves. The result is empty
    /// if the change should have none.
    pub(super) fn signature_for(&self, shared: &Shared, change: &Request) -> Vec<u8> {
        if !change.may_change_keys() || !self.expects_support(shared) {
            return Vec::new();
        }
        match CallerId::current() {
            Some(CallerId::Named(name)) => Writer::Named(&name).to_signature(),
            unnamed => {
                let address = unnamed.and_then(|caller| caller.name());
                address.as_deref().map_or(Writer::Unknown, Writer::Address).to_signature()
            }
        }
    }

    /// Records that the learners have applied a signed request.
    pub(super) fn on_applied(&self) {
        *self.0.lock() = Support::Confirmed;
    }

    /// Records that the learners have refused a signed request as malformed.
    pub(super) fn on_refused(&self) {
        let mut support = self.0.lock();
        if !matches!(*support, Support::Confirmed) {
            *support = Support::RefusedAt(Instant::now());
        }
    }

    fn expects_support(&self, shared: &Shared) -> bool {
        let support = *self.0.lock();
        match support {
            Support::Confirmed => true,
            Support::RefusedAt(time) if time.elapsed() < PAUSE_AFTER_REFUSAL => false,
            Support::Unknown | Support::RefusedAt(_) => {
                let allowed = shared.config().cluster.format_max;
                allowed >= u64::from(FormatVersion::AUTHORS.get()) && !shared.links.has_old_peers()
            }
        }
    }
}

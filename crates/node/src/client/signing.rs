//! Decides whether a change of keys carries the signature of its caller (ADR 0079).
//!
//! Learners refuse a signed request until format version 11 is in force, and a client node is not
//! told which version is in force. So the node signs unless it has a reason to expect a refusal,
//! and repeats a refused request without the signature. While it does not sign, it asks a learner
//! for the format version now and then. A wrong guess costs one more round of consensus, or leaves
//! a few versions without their caller.

use std::time::Duration;

use parking_lot::Mutex;
use paxosd_core::kv::{Request, Writer};
use paxosd_core::types::FormatVersion;
use tokio::time::Instant;

use super::KvClient;
use crate::activity::CallerId;

/// A node that does not sign asks for the format version at most once in this time.
const FORMAT_QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// What a client node has learned about the learners' support for signatures.
#[derive(Debug, Default)]
pub(super) struct Signing(Mutex<Support>);

#[derive(Debug, Clone, Copy, Default)]
enum Support {
    /// The node has not sent a signature yet.
    #[default]
    Unknown,
    /// The learners have refused a signature, or are expected to.
    Missing {
        /// When the node may ask for the format version again.
        next_query_at: Instant,
    },
    /// The format version allows signatures. It never decreases, so this is final.
    Confirmed,
}

impl Signing {
    /// Records that the format version allows signatures.
    pub(super) fn confirm(&self) {
        *self.0.lock() = Support::Confirmed;
    }

    /// Records that the learners have refused a signed request as malformed.
    pub(super) fn on_refused(&self) {
        let mut support = self.0.lock();
        if matches!(*support, Support::Unknown) {
            *support = Support::Missing { next_query_at: Instant::now() };
        }
    }
}

impl KvClient {
    /// Returns the signature for `change` by the caller that this task serves. The result is empty
    /// if the change should have none.
    pub(super) fn signature_for(&self, change: &Request) -> Vec<u8> {
        if !change.may_change_keys() || !self.should_sign() {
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

    /// Returns whether the learners are expected to accept a signature. If not, starts a query for
    /// the format version when one is due.
    fn should_sign(&self) -> bool {
        let mut support = self.signing.0.lock();
        match *support {
            Support::Confirmed => return true,
            Support::Unknown if !self.sees_held_format() => return true,
            Support::Missing { next_query_at } if Instant::now() < next_query_at => return false,
            Support::Unknown | Support::Missing { .. } => {}
        }
        *support = Support::Missing { next_query_at: Instant::now() + FORMAT_QUERY_INTERVAL };
        drop(support);
        let (learners, signing) = (self.learners.clone(), self.signing.clone());
        self.shared.tracker.spawn(async move {
            if learners.format_version().await >= Some(FormatVersion::AUTHORS.get()) {
                signing.confirm();
            }
        });
        false
    }

    /// Returns whether this node's setting would keep the format version from rising far enough.
    /// The version may have risen earlier all the same.
    fn sees_held_format(&self) -> bool {
        let allowed = self.shared.config().cluster.format_max;
        allowed < u64::from(FormatVersion::AUTHORS.get())
    }
}

//! Tracks whether this machine is still a member of the cluster.
//!
//! The nodes of a machine share one [`Life`]. When it says that the machine was removed or has
//! formed a second cluster, the machine's ports refuse callers.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::MachineConfig;
use paxosd_core::paxos::machines::{Life, LocalMemberTable, ServiceRefusal};
use paxosd_core::types::machines::Machine;
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::timeout;
use tracing::warn;

use super::Shared;

/// When a request has removed this machine from the cluster, the machine disconnects its callers.
/// It first waits at most this long for the response to that request to be sent.
const MEMBER_CALL_RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The event kind under which membership changes of this machine are logged.
const EVENT_KIND: &str = "machines";

/// Tracks whether a machine is still a member of its cluster. The machine's nodes and ports share
/// this [`Life`].
#[derive(Debug, Clone, Default)]
pub struct SharedLife {
    /// The machine's membership state, which says whether it serves or refuses callers.
    life: watch::Sender<Life>,
    /// Each call that changes the members holds a read lock until it has responded. `changed_from`
    /// takes the write lock to wait for these calls.
    running_member_calls: Arc<RwLock<()>>,
}

impl SharedLife {
    /// Creates the initial membership state, from `life` and the epoch in the machine's stored
    /// table of machines.
    pub(super) fn of(mut life: Life, member_table: Option<&LocalMemberTable>) -> Self {
        if let Some(member_table) = member_table {
            life.on_epoch(member_table.own(), member_table.epoch());
        }
        Self { life: watch::Sender::new(life), running_member_calls: Arc::default() }
    }

    /// Returns the present state.
    #[must_use]
    pub fn get(&self) -> watch::Ref<'_, Life> {
        self.life.borrow()
    }

    /// Returns why the machine refuses its callers, or `None` if it serves them.
    #[must_use]
    pub fn refusal(&self) -> Option<ServiceRefusal> {
        self.get().refusal()
    }

    /// Waits until the machine's reason for refusing callers differs from `known`. If a request to
    /// change the members is still running, also waits until that request has sent its response.
    pub async fn changed_from(&self, known: Option<ServiceRefusal>) {
        self.wait_for(|life| life.refusal() != known).await;
        drop(timeout(MEMBER_CALL_RESPONSE_WAIT_MAX, self.running_member_calls.write()).await);
    }

    /// Waits until `condition` holds. It is checked whenever the machine's refusal or its check for
    /// a second cluster changes.
    pub(super) async fn wait_for(&self, condition: impl FnMut(&Life) -> bool) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.life.subscribe().wait_for(condition).await);
    }

    /// Returns a guard that delays the disconnection of callers. A call that may remove this
    /// machine holds the guard until it has sent its response.
    pub async fn member_call(&self) -> RwLockReadGuard<'_, ()> {
        self.running_member_calls.read().await
    }
}

impl Shared {
    /// Applies `change` to the membership state ([`Life`]) of this node's machine. Logs if the
    /// machine begins or ceases to refuse callers. Does nothing for a standalone node, which
    /// listens on its own ports instead of a machine's shared ports.
    pub(super) fn update_membership_state(&self, change: impl FnOnce(&mut Life, &Machine)) {
        let config = self.config();
        let Some(own) = config.sharing_machine(&self.me.name).and_then(MachineConfig::line) else {
            return;
        };
        let mut news = None;
        self.life.life.send_if_modified(|life| {
            let refusal = life.refusal();
            let check = life.second_cluster_check();
            change(life, &own);
            news = describe_change(refusal, life);
            life.refusal() != refusal || life.second_cluster_check() != check
        });
        if let Some(text) = news {
            warn!(kind = EVENT_KIND, "{text}");
            self.ring.note(EVENT_KIND, None, text);
        }
    }
}

/// Returns the warning for the log if the refusal of `life` differs from the one `before`. The
/// normal end of the checks at a start needs no warning.
fn describe_change(before: Option<ServiceRefusal>, life: &Life) -> Option<String> {
    match life.refusal() {
        now if now == before => None,
        Some(ServiceRefusal::CheckingPeers) => None,
        Some(why) => Some(format!("{}; it refuses all callers, so stop it", describe(why, life))),
        None if before == Some(ServiceRefusal::Removed) => {
            Some("this machine is listed again, and serves callers".to_owned())
        }
        None => None,
    }
}

/// Returns the reason `why` the machine refuses callers, with the peer that has caused it.
#[must_use]
pub fn describe(why: ServiceRefusal, life: &Life) -> String {
    match life.peer_in_other_cluster().filter(|_| why == ServiceRefusal::PeerInOtherCluster) {
        Some(peer) => format!("{why} ({}, port {})", peer.host, peer.port),
        None => why.to_string(),
    }
}

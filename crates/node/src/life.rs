//! The [`Life`] that the nodes of a machine share. Its ports follow it.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::MachineConfig;
use paxosd_core::paxos::machines::{Life, Roster, ServiceRefusal};
use paxosd_core::types::machines::Machine;
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::timeout;
use tracing::warn;

use super::Shared;

/// How long callers stay connected while the call that has removed their machine lacks its answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The kind of its events.
const KIND: &str = "machines";

#[derive(Debug, Clone, Default)]
pub struct SharedLife {
    life: watch::Sender<Life>,
    /// Each call that changes the members holds it for reading.
    calls: Arc<RwLock<()>>,
}

impl SharedLife {
    pub(super) fn of(roster: Option<&Roster>) -> Self {
        let shared = Self::default();
        if let Some(roster) = roster {
            shared.life.send_modify(|life| life.on_epoch(roster.own(), roster.epoch()));
        }
        shared
    }

    #[must_use]
    pub fn get(&self) -> watch::Ref<'_, Life> {
        self.life.borrow()
    }

    /// Why the machine refuses its callers, if it does.
    #[must_use]
    pub fn refusal(&self) -> Option<ServiceRefusal> {
        self.get().refusal()
    }

    /// Waits until the refusal is no longer the `known` one, and the call that caused this has its
    /// answer.
    pub async fn changed_from(&self, known: Option<ServiceRefusal>) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.life.subscribe().wait_for(|life| life.refusal() != known).await);
        drop(timeout(ANSWER_MAX, self.calls.write()).await);
    }

    /// A call that may remove this machine keeps the result until it has its answer.
    pub async fn member_call(&self) -> RwLockReadGuard<'_, ()> {
        self.calls.read().await
    }
}

impl Shared {
    /// Tells the life of this node's machine something, if it runs on one.
    pub(super) fn change_life(&self, change: impl FnOnce(&mut Life, &Machine)) {
        let config = self.config();
        let Some(own) = config.sharing_machine(&self.me.name).and_then(MachineConfig::line) else {
            return;
        };
        let has_changed = self.life.life.send_if_modified(|life| {
            let before = life.refusal();
            change(life, &own);
            life.refusal() != before
        });
        if has_changed {
            let text = match self.life.refusal() {
                Some(why) => format!("{why}; it refuses all callers, so stop it"),
                None => "this machine is listed again, and serves callers".to_owned(),
            };
            warn!(kind = KIND, "{text}");
            self.ring.note(KIND, None, text);
        }
    }
}

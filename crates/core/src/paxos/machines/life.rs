//! Decides whether a running machine serves its callers.

use crate::types::machines::Machine;
use crate::types::{Bug, Epoch, EpochId, planted};

/// What a process has learned about the place of its machine in the cluster.
#[derive(Debug, Clone, Default)]
pub struct Life {
    /// The newest epoch of its own cluster.
    epoch: Option<Epoch>,
    was_member: bool,
    /// The epoch of the last proven peer whose table has this machine.
    wanted_in: Option<EpochId>,
    refusal: Option<ServiceRefusal>,
}

/// Why a machine lets its callers go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.reason())]
pub enum ServiceRefusal {
    /// It lasts until an epoch has the machine again.
    Removed,
    /// It lasts until the process ends.
    SecondCluster,
}

impl ServiceRefusal {
    /// For people.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Removed => "this machine was removed from its cluster",
            Self::SecondCluster => {
                "this machine has formed a new, empty cluster, but the members of an older one \
                 still call it"
            }
        }
    }
}

impl Life {
    /// `None` while the machine serves.
    #[must_use]
    pub const fn refusal(&self) -> Option<ServiceRefusal> {
        self.refusal
    }

    /// Whether `epoch` is a later one of this machine's cluster.
    #[must_use]
    pub fn is_news(&self, epoch: &Epoch) -> bool {
        self.beside(epoch).is_some_and(|known| known.number() < epoch.number())
    }

    /// Whether the machine has formed an empty cluster alone, and no member has changed since. A
    /// restored cluster is meant to be another one.
    #[must_use]
    pub fn may_be_second_cluster(&self) -> bool {
        self.epoch.as_ref().is_some_and(|it| it.succession.is_none() && it.acceptors.len() == 1)
    }

    /// A node of the machine `own` is in `epoch`, or a peer has told an epoch that is news.
    pub fn on_epoch(&mut self, own: &Machine, epoch: &Epoch) {
        if self.beside(epoch).is_none() {
            *self = Self { wanted_in: self.wanted_in, ..Self::default() };
        } else if !self.is_news(epoch) {
            return;
        }
        self.epoch = Some(epoch.clone());
        self.notice_removal(own);
        self.notice_second_cluster();
    }

    /// The acceptor of the machine has found `epoch` on its disk. Only a member stores its first
    /// epoch, so a removal outlasts a restart, even without a table.
    pub fn on_stored_epoch(&mut self, own: &Machine, epoch: &Epoch) {
        self.on_epoch(own, epoch);
        self.was_member = true;
        self.notice_removal(own);
    }

    /// A caller that has proved to be a node is in the epoch `theirs`.
    pub fn on_proven_peer(&mut self, own: &Machine, theirs: &Epoch) {
        let entry = theirs.machines.as_ref().and_then(|table| table.at(&own.address));
        if entry.is_some_and(|it| it.has_started) && !planted(Bug::ServeSecondCluster) {
            self.wanted_in = Some(theirs.id());
            self.notice_second_cluster();
        }
    }

    fn notice_removal(&mut self, own: &Machine) {
        let Some(epoch) = &self.epoch else { return };
        let is_member = own.votes_in(epoch) || epoch.learners.contains(&own.learner());
        self.was_member |= is_member;
        let is_removed = match &epoch.machines {
            Some(table) => table.has_removed(own.number),
            None => self.was_member && !is_member,
        };
        if self.refusal != Some(ServiceRefusal::SecondCluster) {
            let refuses = is_removed && !planted(Bug::ServeWhenRemoved);
            self.refusal = refuses.then_some(ServiceRefusal::Removed);
        }
    }

    /// The peer may call before the machine has formed its cluster, or after.
    fn notice_second_cluster(&mut self) {
        let both = self.epoch.as_ref().zip(self.wanted_in);
        if self.may_be_second_cluster()
            && both.is_some_and(|(own, it)| !own.id().shares_cluster(&it))
        {
            self.refusal = Some(ServiceRefusal::SecondCluster);
        }
    }

    /// The known epoch, if it is of the same cluster as `other`.
    fn beside(&self, other: &Epoch) -> Option<&Epoch> {
        self.epoch.as_ref().filter(|it| it.id().shares_cluster(&other.id()))
    }
}

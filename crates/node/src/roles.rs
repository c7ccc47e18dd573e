//! Starts the tasks of a node's roles, and asks them for their state.

use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::learner::LearnerStatus;
use paxosd_core::paxos::proposer::ProposerStatus;
use paxosd_core::types::{LearnerId, Role};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Shared;
use super::acceptor::{self, AcceptorHandle};
use super::client::start_comparing_learners;
use super::gateway::{self, GatewayHandle};
use super::inbox::Inboxes;
use super::learner::{self, LearnerHandle};
use super::proposer::{self, ProposerHandle};
use super::shared::OwnInboxes;

/// The maximum number of inputs that may wait in a role's inbox.
const INPUTS_WAITING_MAX: usize = 4096;

/// How long a role may take to report its state. After that, its event loop counts as stuck.
const STATUS_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The handles of this node's roles. The handle of a role that the node does not have is `None`.
#[derive(Debug, Clone, Default)]
pub struct Roles {
    /// Present in an acceptor.
    pub acceptor: Option<AcceptorHandle>,
    /// Present in a proposer.
    pub proposer: Option<ProposerHandle>,
    /// Present in a learner.
    pub learner: Option<LearnerHandle>,
    /// The gateway, which forwards callers' requests to the cluster. Present in a client node and
    /// in a proposer.
    pub gateway: Option<GatewayHandle>,
}

impl Roles {
    /// Returns the proposer's state, or `None` if this node has no proposer or it does not respond
    /// in time.
    pub async fn proposer_status(&self) -> Option<ProposerStatus> {
        proposer_status(self.proposer.as_ref()).await
    }

    /// Returns the learner's state, or `None` if this node has no learner or it does not respond in
    /// time.
    pub async fn learner_status(&self) -> Option<LearnerStatus> {
        timeout(STATUS_REQUEST_TIMEOUT, self.learner.as_ref()?.ask(learner::Call::Status))
            .await
            .ok()?
    }

    /// Returns the gateway's state, or `None` if this node has no gateway or it does not respond in
    /// time.
    pub async fn gateway_status(&self) -> Option<gateway::TaskStatus> {
        timeout(STATUS_REQUEST_TIMEOUT, self.gateway.as_ref()?.ask(gateway::Call::Status))
            .await
            .ok()?
    }
}

/// Returns the state of `proposer`, or `None` if it is absent or does not respond in time.
pub async fn proposer_status(proposer: Option<&ProposerHandle>) -> Option<ProposerStatus> {
    timeout(STATUS_REQUEST_TIMEOUT, proposer?.status()).await.ok()?
}

/// Starts the roles of this node. Replays their logs, so it may block for a long time.
pub(super) fn start_roles(shared: &Arc<Shared>) -> anyhow::Result<(Roles, Inboxes)> {
    let mut roles = Roles::default();
    let mut inboxes = Inboxes::of_node(shared);
    let inputs_max = match shared.neighbours.count() {
        1 => INPUTS_WAITING_MAX,
        // Nodes in the same process put their messages directly into this inbox. So the inbox must
        // also have space for the messages that a link's send queue would hold.
        _ => INPUTS_WAITING_MAX + shared.config().limits.peer_queue_frames,
    };
    match shared.me.role {
        Role::Acceptor => {
            let (responder, inbox) = mpsc::channel(inputs_max);
            let acceptor = acceptor::start(shared, inbox)?;
            shared.neighbours.acceptor.get_or_init(|| (acceptor.clone(), shared.metrics.clone()));
            inboxes.witness = Some(responder);
            inboxes.acceptor = Some(acceptor.inbox());
            roles.acceptor = Some(acceptor);
        }
        Role::Proposer => {
            let (sender, inbox) = mpsc::channel(inputs_max);
            proposer::start(shared, inbox);
            inboxes.proposer = Some(sender.clone());
            roles.proposer = Some(ProposerHandle(sender));
        }
        Role::Learner => {
            let (sender, inbox) = mpsc::channel(inputs_max);
            let learner = learner::start(shared, &sender, inbox)?;
            shared.neighbours.add_learner(LearnerId(shared.me.id), &learner);
            shared.neighbours.learner_metrics.get_or_init(|| shared.metrics.clone());
            inboxes.learner = Some(sender);
            roles.learner = Some(learner);
        }
        Role::Client => {}
    }
    if matches!(shared.me.role, Role::Client | Role::Proposer) {
        let (sender, inbox) = mpsc::channel(inputs_max);
        gateway::start(shared, inbox);
        inboxes.gateway = Some(sender.clone());
        let gateway = GatewayHandle(sender);
        start_comparing_learners(shared, &gateway);
        roles.gateway = Some(gateway);
    }
    let local = OwnInboxes { proposer: inboxes.proposer.clone(), gateway: inboxes.gateway.clone() };
    if shared.own_inboxes.set(local).is_err() {
        unreachable!("the roles are started once");
    }
    Ok((roles, inboxes))
}

//! The list of values over HTTP. Client nodes and proposers take writes, and learners serve reads.

mod legacy;
mod lines;
mod outcome;
mod reads;
mod responses;
mod send;
mod stream;
mod values;
mod watch;
mod write;

use std::sync::Arc;

pub(super) use self::responses::ResponseBody;
pub(super) use self::values::{ValueBody, raw, read_query};
pub use self::write::Write;
pub(super) use self::write::{check_value, render_values};
use crate::node::Shared;
use crate::node::client::{LearnerClient, ListClient, LocalLearner};
use crate::node::proposer::ProposerHandle;

/// Serves the list on a node with a gateway: writes, their outcomes, and forwarded reads.
#[derive(Debug, Clone)]
pub(super) struct ListService {
    shared: Arc<Shared>,
    list: ListClient,
    learners: LearnerClient,
    /// Present in a proposer.
    proposer: Option<ProposerHandle>,
}

impl ListService {
    pub(super) const fn new(
        shared: Arc<Shared>,
        list: ListClient,
        learners: LearnerClient,
        proposer: Option<ProposerHandle>,
    ) -> Self {
        Self { shared, list, learners, proposer }
    }
}

/// Serves the list on a learner.
#[derive(Debug, Clone)]
pub(super) struct ValuesService {
    shared: Arc<Shared>,
    learner: LocalLearner,
}

impl ValuesService {
    pub(super) const fn new(shared: Arc<Shared>, learner: LocalLearner) -> Self {
        Self { shared, learner }
    }
}

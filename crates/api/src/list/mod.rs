//! Serves the list of values over HTTP. Client nodes and proposers accept writes (`ListService`),
//! and learners serve reads (`ValuesService`).

mod events;
mod guards;
mod legacy;
mod lines;
mod older_learner;
mod outcome;
mod permissions;
mod position;
mod readable;
mod reads;
mod responses;
mod send;
mod stream;
mod values;
mod watch;
mod write;

use paxosd_node::client::{LearnerClient, ListClient, LocalLearner};
use paxosd_node::proposer::ProposerHandle;
use paxosd_node::{Settings, Streams};

pub(super) use self::guards::LINES_HEADER;
pub(super) use self::permissions::recheck_permissions_while_sending;
pub(super) use self::responses::ResponseBody;
pub(super) use self::values::{ValueBody, parse_read_query, raw_json};
pub use self::write::Write;
pub(super) use self::write::{
    IDEMPOTENCY_KEY_HEADER, check_value, check_values, idempotency_key_text, render_values,
};

/// Serves the list of values on a client node or a proposer: accepts writes, reports their
/// outcomes, and forwards reads to learners.
#[derive(Debug, Clone)]
pub(super) struct ListService {
    /// Reads the node's current configuration.
    pub(super) settings: Settings,
    /// Runs the background tasks that write streamed HTTP responses.
    pub(super) streams: Streams,
    /// Appends values to the replicated list of values.
    pub(super) list: ListClient,
    /// Forwards reads to the cluster's learners.
    pub(super) learners: LearnerClient,
    /// The handle of this node's proposer task. `None` on a client node.
    pub(super) proposer: Option<ProposerHandle>,
}

/// Serves reads of the list of values on a learner.
#[derive(Debug, Clone)]
pub(super) struct ValuesService {
    /// Reads the node's current configuration.
    settings: Settings,
    /// Runs the background tasks that write streamed HTTP responses.
    streams: Streams,
    /// Reads values from the learner in this process.
    learner: LocalLearner,
}

impl ValuesService {
    pub(super) const fn new(settings: Settings, streams: Streams, learner: LocalLearner) -> Self {
        Self { settings, streams, learner }
    }
}

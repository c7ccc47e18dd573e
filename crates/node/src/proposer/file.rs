//! Describes, for operators, an edit of the configuration file that adds or removes acceptors or
//! learners.

use paxosd_core::paxos::coordinator::CoordinatorStatus;
pub use paxosd_core::paxos::edits::Edits;
use paxosd_core::paxos::edits::FilePlan;
use paxosd_core::paxos::proposer::ChangeRefusal;
use paxosd_core::types::{Epoch, NodeId};
use paxosd_survey::PendingEdit;
use tracing::info;

pub use super::coordinator::start;
use crate::Shared;
use crate::machines::report;

/// The event kind for log entries about a member change that the configuration file requests.
const EVENT_KIND: &str = "file-members";

/// Returns the change that this proposer's configuration file requests, and that the cluster has
/// not applied yet.
#[must_use]
pub fn pending_edit(shared: &Shared, status: &CoordinatorStatus) -> Option<PendingEdit> {
    let of_members = status.file_plan.as_ref().and_then(|plan| shown(shared, plan));
    of_members.or_else(|| report::describe_table_edit(shared, status.table_edit.as_ref()?))
}

/// Describes the member change in `plan`. Returns `None` if there is nothing to show: no member is
/// added or removed, and no confirmation from another proposer is outstanding.
fn shown(shared: &Shared, plan: &FilePlan) -> Option<PendingEdit> {
    let (added, removed) = plan.edit.against(shared.epoch.borrow().as_ref()?);
    let is_shown = !added.is_empty() || !removed.is_empty() || !plan.unconfirmed_by.is_empty();
    is_shown.then(|| PendingEdit {
        adds: node_names(shared, &added),
        removes: node_names(shared, &removed),
        waits_for: node_names(shared, &plan.edit.waits_for),
        unconfirmed_by: node_names(shared, &plan.unconfirmed_by),
        ..PendingEdit::default()
    })
}

/// Returns how many acceptors and learners `plan` adds to `epoch` or removes from it.
pub(super) fn pending_node_count(plan: Option<&FilePlan>, epoch: Option<&Epoch>) -> usize {
    let difference = plan.zip(epoch).map(|(plan, epoch)| plan.edit.against(epoch));
    difference.map_or(0, |(added, removed)| added.len() + removed.len())
}

/// Describes the progress of `plan`, if there is anything to show. `begun` is the result of
/// starting the change, or `None` if the edit is still waiting for other nodes.
pub(super) fn describe_progress(
    shared: &Shared,
    plan: &FilePlan,
    begun: Option<Result<(), ChangeRefusal>>,
) -> Option<String> {
    let edit = shown(shared, plan)?;
    let change = edit.described();
    Some(match begun {
        Some(Ok(())) => format!("the members change, because the file {change}"),
        Some(Err(refusal)) => format!("the file {change}, but {refusal}"),
        None if edit.waits_for.is_empty() => format!(
            "the file {change}; this waits for {}, or for `paxosd members apply`",
            edit.unconfirmed_by.join(", ")
        ),
        None => format!("the file {change}; this waits for {}", edit.waits_for.join(", ")),
    })
}

pub(super) fn log_event(shared: &Shared, text: String) {
    info!(kind = EVENT_KIND, "{text}");
    shared.ring.note(EVENT_KIND, None, text);
}

fn node_names<'n>(shared: &Shared, nodes: impl IntoIterator<Item = &'n NodeId>) -> Vec<String> {
    nodes.into_iter().map(|node| shared.name_of(*node)).collect()
}

//! All memory budgets of a process, and their sum for each role.

use std::sync::Arc;

use paxosd_core::types::Role;

use super::MemoryBudget;

const MIB: usize = 1 << 20;

static PROCESS_BUDGETS: Budgets = Budgets::new();

/// All memory budgets of a process.
///
/// A [`MemoryBudget`] field is shared by all nodes of the process. A [`PerNode`] field is only a
/// size, from which each node creates its own budget. `docs/internals/budgets.md` says what happens
/// when a budget is full.
#[derive(Debug)]
pub struct Budgets {
    /// Request bodies that are long or of unknown length, until they are parsed.
    pub long_requests: MemoryBudget,
    /// Request bodies with a short declared length. They have their own budget, so that a few slow
    /// uploads of long bodies cannot block the short requests.
    pub short_requests: MemoryBudget,
    /// The bytes that have already arrived of HTTP/2 request bodies, while those bodies wait for
    /// space in `long_requests` or `short_requests`. With HTTP/1.1, the kernel buffers these bytes
    /// instead.
    pub waiting_requests: MemoryBudget,
    /// Responses of this process, until their callers have read them.
    pub responses: MemoryBudget,
    /// Responses of other nodes, while this process reads them.
    pub peer_responses: MemoryBudget,
    /// Frames that are queued on a node's outbound links, for all peers together.
    pub outbound_frames: PerNode,
    /// One budget for each role, for its queued incoming messages. See [`Budgets::inbox`].
    inbox_budgets_by_role: [MemoryBudget; 4],

    /// On client nodes: the lines of NDJSON requests. Each line is one write, and is charged until
    /// the outcome of that write is known.
    pub lines: MemoryBudget,
    /// On client nodes: long writes of etcd's API that are in flight. An unused budget admits a
    /// write of any size.
    pub etcd_writes: MemoryBudget,
    /// On client nodes: watch streams, and the keys that they watch.
    pub watches: MemoryBudget,
    /// On client nodes: watch events that callers have not read yet, beyond the 64 KiB that each
    /// watch stream may always hold. The watch task lends this budget to the streams.
    pub watch_events: PerNode,
    /// On client nodes: a copy of the newest key changes. A client node keeps this copy only while
    /// it must serve watches through learners of an older release.
    pub mirrored_events: PerNode,

    /// On client nodes: the JSON text of long values in range responses and of long watch messages,
    /// until their callers have read it.
    pub range_texts: MemoryBudget,

    /// On acceptors: requests that wait for the disk.
    pub acceptor_queue: PerNode,

    /// On learners: watch events that client nodes of an older release have not read yet.
    pub learner_events: MemoryBudget,
    /// On learners: pieces of long responses, until their callers have read them.
    pub response_pieces: PerNode,
    /// On learners: log entries that wait for the disk. A learner that is catching up receives
    /// entries faster than any disk can write them.
    pub log_queue: PerNode,
}

/// The size of a budget that is created separately for each node, so that a node with a slow disk
/// or a slow peer does not block the other nodes of its process.
#[derive(Debug)]
pub struct PerNode {
    bytes_max: usize,
}

impl Budgets {
    const fn new() -> Self {
        Self {
            long_requests: MemoryBudget::new(64 * MIB),
            short_requests: MemoryBudget::new(32 * MIB),
            waiting_requests: MemoryBudget::new(128 * MIB),
            responses: MemoryBudget::new(64 * MIB),
            peer_responses: MemoryBudget::new(64 * MIB),
            outbound_frames: PerNode { bytes_max: 128 * MIB },
            inbox_budgets_by_role: [const { MemoryBudget::new(64 * MIB) }; 4],
            lines: MemoryBudget::new(64 * MIB),
            etcd_writes: MemoryBudget::new(4 * MIB),
            watches: MemoryBudget::new(72 * MIB),
            watch_events: PerNode { bytes_max: 64 * MIB },
            mirrored_events: PerNode { bytes_max: 64 * MIB },
            range_texts: MemoryBudget::new(64 * MIB),
            acceptor_queue: PerNode { bytes_max: 64 * MIB },
            learner_events: MemoryBudget::new(64 * MIB),
            response_pieces: PerNode { bytes_max: 64 * MIB },
            log_queue: PerNode { bytes_max: 64 * MIB },
        }
    }

    /// Returns the budgets of this process.
    #[must_use]
    pub fn of_process() -> &'static Self {
        &PROCESS_BUDGETS
    }

    /// Returns the budget for messages that wait in the inboxes of the nodes with this `role`. Each
    /// role has its own budget, so that a learner with a slow disk does not delay the leader in the
    /// same process.
    #[must_use]
    pub const fn inbox(&self, role: Role) -> &MemoryBudget {
        let [proposers, acceptors, learners, clients] = &self.inbox_budgets_by_role;
        match role {
            Role::Proposer => proposers,
            Role::Acceptor => acceptors,
            Role::Learner => learners,
            Role::Client => clients,
        }
    }

    /// Returns the sum of all budgets that a process can fill, in bytes. `nodes` lists the role of
    /// each node in the process.
    #[must_use]
    pub fn total_bytes(&self, nodes: &[Role]) -> usize {
        // The pattern has no `..`, so adding a budget is a compile error until the budget is
        // included in the sum.
        let Self {
            long_requests,
            short_requests,
            waiting_requests,
            responses,
            peer_responses,
            outbound_frames,
            inbox_budgets_by_role: _,
            lines,
            etcd_writes,
            watches,
            watch_events,
            mirrored_events,
            range_texts,
            acceptor_queue,
            learner_events,
            response_pieces,
            log_queue,
        } = self;
        let sum = |budgets: &[&MemoryBudget]| budgets.iter().map(|it| it.bytes_max()).sum();
        let mut total: usize =
            sum(&[long_requests, short_requests, waiting_requests, responses, peer_responses]);
        for (index, &role) in nodes.iter().enumerate() {
            let (shared, own) = match role {
                Role::Proposer => (0, 0),
                Role::Acceptor => (0, acceptor_queue.bytes_max),
                Role::Learner => {
                    (learner_events.bytes_max(), response_pieces.bytes_max + log_queue.bytes_max)
                }
                Role::Client => (
                    sum(&[lines, etcd_writes, watches, range_texts]),
                    watch_events.bytes_max + mirrored_events.bytes_max,
                ),
            };
            total += outbound_frames.bytes_max + own;
            let is_first_of_role = !nodes.iter().take(index).any(|&earlier| earlier == role);
            if is_first_of_role {
                total += self.inbox(role).bytes_max() + shared;
            }
        }
        total
    }
}

impl PerNode {
    /// Returns the size in bytes, for a node that does its own accounting instead of calling
    /// [`PerNode::create`].
    #[must_use]
    pub const fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Creates the budget of one node. A node calls this once, when it starts.
    #[must_use]
    pub fn create(&self) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget::new(self.bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_one_process_add_only_what_they_do_not_share() {
        let total = |nodes: &[Role]| Budgets::of_process().total_bytes(nodes) / MIB;
        let http = total(&[]);
        let learner = total(&[Role::Learner]);
        let client = total(&[Role::Client]);
        assert_eq!(total(&[Role::Learner, Role::Client]), learner + client - http);
        assert_eq!(total(&[Role::Client, Role::Client]), client + 128 + 64 + 64);
        assert_eq!(total(&[Role::Learner, Role::Learner]), learner + 128 + 64 + 64);
    }

    #[test]
    fn a_full_budget_of_one_node_or_role_does_not_block_another() {
        let budgets: &'static Budgets = Box::leak(Box::new(Budgets::new()));
        let (one, other) = (budgets.log_queue.create(), budgets.log_queue.create());
        let _all = one.try_take_owned(one.bytes_max()).unwrap();
        assert!(one.try_take_owned(1).is_none());
        assert!(other.try_take_owned(other.bytes_max()).is_some());

        let _all = budgets.inbox(Role::Learner).try_take(64 * MIB).unwrap();
        assert!(budgets.inbox(Role::Learner).try_take(1).is_none());
        assert!(budgets.inbox(Role::Proposer).try_take(64 * MIB).is_some());
    }
}

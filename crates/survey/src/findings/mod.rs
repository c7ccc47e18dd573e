//! Diagnoses what is wrong with a cluster, and what to do about it. A healthy cluster has no
//! findings.
//!
//! Each submodule adds checks to [`ClusterView`]. End-to-end tests match the texts of the findings
//! sentence by sentence, and the manual quotes them.
//!
//! - `writes`: problems that stop writes or reads, or soon will.
//! - `directories`: lost data, and directories of two different clusters.
//! - `restores`: a failed restore, and learners that were restored differently.
//! - `damage`: damaged files and lost values.
//! - `copies`: too few learners count as copies of the data.
//! - `nodes`: problems of single nodes.
//! - `slowness`: slow disks, processes that stall, and links that lose packets.
//! - `machines`: machines whose nodes are all down.
//! - `setup`: configuration files, versions and restarts.
//! - `controller`: what the Kubernetes controller reports.
//! - `format`: nodes that hold the format version back.
//! - `space`: a full store or disk.
//! - `credentials`: tokens, keys and certificates.
//! - `duplicates`: two processes with the same node id.
//! - `edits`: a change of members in a configuration file that is not in force yet.
//! - `table`: machines that are being added, moved or removed.
//! - `joining`: new machines that do not find their cluster.
//! - `helm`: a quorum that a rollback of the Helm release has taken.
//! - `network`: slow or failing DNS, corrupted bytes, a distant leader, and queued writes.
//! - `limits`: connections or watches that are nearly used up.
//! - `archive`: an outdated archive.
//! - `promise`: proof of redundancy, before the report says "All is well".
//! - `words`: helpers for building sentences.

mod archive;
mod controller;
mod copies;
mod credentials;
mod damage;
mod directories;
mod duplicates;
mod edits;
mod format;
mod helm;
mod joining;
mod limits;
mod machines;
mod network;
mod nodes;
mod promise;
mod restores;
mod setup;
mod slowness;
mod space;
mod table;
#[cfg(test)]
mod tests;
mod words;
mod writes;

use std::collections::BTreeMap;

use paxosd_core::types::{NodeId, Role};

pub(super) use self::credentials::Credentials;
pub use self::slowness::SLOW_SYNC_MS;
use super::ask::QueriedNode;
use super::cluster::{Finding, Severity, Votes};
use super::progress::NodeActivity;
use super::{Plan, id_in};

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $word:literal, $severity:ident;)+) => {
        /// The kind of a finding. Scripts may rely on the identifiers that [`Kind::word`] returns.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind,)+
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Returns the kind's identifier in the JSON report, such as `no_quorum`.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$kind => $word,)+
                }
            }

            /// Returns the usual severity of findings of this kind.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$kind => Severity::$severity,)+
                }
            }
        }
    };
}

kinds! {
    /// A new cluster has not formed yet, because it waits for all acceptors to run.
    NotFormed = "not_formed", Error;
    /// A restore has failed, so the nodes form no empty cluster.
    RestoreFailed = "restore_failed", Error;
    /// A restored cluster does not form, because another machine has later users.
    UsersOutdated = "users_outdated", Error;
    /// Most acceptors have lost their data.
    AcceptorsLost = "acceptors_lost", Error;
    /// Nodes run with the directories of two clusters. It is a warning while writes work.
    MixedDirectories = "mixed_directories", Error;
    /// Too few acceptors vote.
    NoQuorum = "no_quorum", Error;
    /// No proposer responds.
    NoProposer = "no_proposer", Error;
    /// There is no leader, although enough acceptors vote.
    NoLeader = "no_leader", Error;
    /// Writes are refused because the acceptors' journals are full. They could not be trimmed while
    /// learners were missing.
    JournalsFull = "journals_full", Error;
    /// No learner is healthy and able to serve reads.
    NoLearner = "no_learner", Error;
    /// No client node is healthy and able to serve applications.
    NoClient = "no_client", Error;
    /// A learner's values differ from those of another learner.
    LearnerDiverged = "learner_diverged", Error;
    /// The key-value store is full, and refuses writes that would make it grow.
    StoreFull = "store_full", Error;
    /// No node of a machine responds.
    MachineDown = "machine_down", Warning;
    /// Exactly a quorum of acceptors is left, so one more failure would stop writes.
    NoSpareAcceptor = "no_spare_acceptor", Warning;
    /// Under the Kubernetes controller, an edit has left a role that cannot lose a node.
    NoSpareNode = "no_spare_node", Warning;
    /// A member does not respond, and the configuration does not list it.
    MemberUnlisted = "member_unlisted", Warning;
    /// An acceptor runs but does not vote.
    AcceptorNotVoting = "acceptor_not_voting", Warning;
    /// A node does not respond.
    NodeDown = "node_down", Warning;
    /// A node reports that it is unhealthy.
    NodeUnhealthy = "node_unhealthy", Warning;
    /// The leader cannot reach a healthy acceptor.
    CutOff = "cut_off", Warning;
    /// A client node does not reach the leader.
    ClientCutOff = "client_cut_off", Warning;
    /// Messages between two nodes go through a relay, because their direct link is down.
    Detour = "detour", Warning;
    /// A learner has fewer values than another one.
    LearnerBehind = "learner_behind", Warning;
    /// The acceptors' journals grow, because they cannot be trimmed while learners are down or
    /// slow.
    JournalsFilling = "journals_filling", Warning;
    /// The key-value store is nearly full.
    StoreFilling = "store_filling", Warning;
    /// The disk of a node is nearly full.
    DiskFilling = "disk_filling", Warning;
    /// The disk of an acceptor or a learner is slow.
    SlowDisk = "slow_disk", Warning;
    /// A node of another cluster responds at the address of one of this cluster's nodes.
    OtherCluster = "other_cluster", Warning;
    /// A second process runs with the id of a node.
    Twin = "twin", Warning;
    /// A node restarts again and again.
    Restarts = "restarts", Warning;
    /// The leader changes again and again.
    LeaderChanges = "leader_changes", Warning;
    /// A node has refused its changed configuration file.
    ConfigRefused = "config_refused", Warning;
    /// A node refuses its files of tokens, keys or certificates.
    CredentialsRefused = "credentials_refused", Warning;
    /// A certificate in the chain of a node expires soon.
    CertificateEnds = "certificate_ends", Warning;
    /// A full store would not fit into the memory of a learner.
    MemoryTooSmall = "memory_too_small", Info;
    /// A full store would not fit on the disk of a learner.
    DiskTooSmall = "disk_too_small", Info;
    /// Changed settings take effect only after a restart.
    ConfigWaits = "config_waits", Info;
    /// Nodes run with different configuration files.
    ConfigDiffers = "config_differs", Info;
    /// Nodes run different versions of paxosd.
    VersionsDiffer = "versions_differ", Info;
    /// Some disks are full, apart from the space that nodes deliberately keep free. The severity is
    /// only `Warning` while writes still work.
    DiskFull = "disk_full", Error;
    /// No responding learner has an intact copy of some values.
    ValuesLost = "values_lost", Error;
    /// A node has damaged files that it has not repaired yet.
    FilesDamaged = "files_damaged", Warning;
    /// A disk cannot sync or create a file, or the last check of all its files for damage could not
    /// be completed.
    DiskFailing = "disk_failing", Warning;
    /// A learner does not have the free space that a repair would need.
    NoRepairSpace = "no_repair_space", Warning;
    /// A learner's state differed from that of other learners. It has adopted theirs, and still
    /// keeps its old state in a quarantine folder.
    LearnerOutvoted = "learner_outvoted", Warning;
    /// Several acceptors vote, but only one learner is a member, so old writes depend on its disk
    /// alone.
    OneCopy = "one_copy", Warning;
    /// The configuration lists learners that are not members, so acceptors may trim writes before
    /// these learners have them.
    LearnerNotCounted = "learner_not_counted", Info;
    /// A node has repaired damaged files since it started.
    FilesRepaired = "files_repaired", Info;
    /// The cluster has not yet applied a change of members that a configuration file requests.
    EditWaits = "edit_waits", Warning;
    /// Running nodes have no link to each other. This kind is also used, with the severity `Info`,
    /// if only the command-line tool cannot reach a port.
    LinkDown = "link_down", Warning;
    /// The cluster would not survive the loss of one machine.
    NoSpareMachine = "no_spare_machine", Warning;
    /// Callers nearly use up the connections or the watches of a node.
    LimitNear = "limit_near", Warning;
    /// Nodes run with different files of tokens.
    TokensDiffer = "tokens_differ", Warning;
    /// The token file of a node has a token whose removal the cluster has recorded.
    TokenRemoved = "token_removed", Warning;
    /// The cluster has users, but a node runs without the setting `api.users`.
    UsersIgnored = "users_ignored", Error;
    /// The archive (continuous backup) has not been up to date for too long.
    ArchiveLate = "archive_late", Warning;
    /// The host name of a node does not resolve in the DNS.
    HostUnresolved = "host_unresolved", Warning;
    /// The logins of a user keep failing.
    LoginsFail = "logins_fail", Warning;
    /// Users are enabled, but a caller could impersonate a node on the peer port.
    PeerPortOpen = "peer_port_open", Warning;
    /// A machine has not completed a membership change: it has not started, does not vote yet, or
    /// does not respond at its new address yet.
    MemberWaits = "member_waits", Warning;
    /// The Kubernetes controller has stopped reporting.
    ControllerDown = "controller_down", Warning;
    /// The controller has rejected the edit of the ConfigMap.
    ControllerRejected = "controller_rejected", Warning;
    /// The controller cannot continue with the edit of the ConfigMap.
    ControllerWaiting = "controller_waiting", Warning;
    /// The controller is applying the edit of the ConfigMap.
    ControllerWorking = "controller_working", Info;
    /// Some nodes keep the format version from rising.
    FormatHeld = "format_held", Info;
    /// The leader is much farther from a quorum than another proposer.
    LeaderFar = "leader_far", Info;
    /// Writes queue up at a node.
    WritesWait = "writes_wait", Warning;
    /// A process does not run for long moments.
    ProcessStalls = "process_stalls", Warning;
    /// Links lose packets.
    PacketLoss = "packet_loss", Warning;
    /// A process calls as a node that no configuration lists.
    NodeRefused = "node_refused", Info;
    /// A removed host may still have credentials that the operator manages.
    CredentialsExposed = "credentials_exposed", Info;
}

/// The problems that the checks have found after one round of queries to all nodes.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Findings that are reported at once.
    pub(super) confirmed: Vec<Finding>,
    /// Problems that may be transient. They are reported only if the next round of queries finds
    /// them again.
    pub(super) tentative: Vec<Finding>,
}

/// Everything that one round of queries to all nodes has revealed about the cluster. The submodules
/// implement the checks as methods of this type.
#[derive(Debug)]
pub(super) struct ClusterView<'s> {
    /// The nodes to query, and the facts about the cluster that they do not report themselves.
    pub(super) plan: &'s Plan,
    /// Each node, with the result of querying it.
    pub(super) nodes: &'s [QueriedNode],
    /// The current leader, if there is one.
    pub(super) leader: Option<NodeId>,
    /// How many acceptors are healthy, and how many a quorum needs.
    pub(super) quorum: &'s Votes,
    /// The activity of each node since the previous time that the nodes were queried.
    pub(super) activity: &'s BTreeMap<NodeId, NodeActivity>,
}

impl ClusterView<'_> {
    /// Runs all checks, the most important first. The order matters, because later checks replace
    /// or remove findings of earlier ones. `dns`, the result of the survey's own lookups, replaces
    /// what the nodes report about the DNS.
    pub(super) fn findings(&self, dns: Option<&Finding>) -> Findings {
        let mut found = Findings::default();
        self.check_write_blockers(&mut found);
        self.check_write_risks(&mut found);
        self.check_unhealthy_nodes(&mut found);
        self.check_slow_nodes(&mut found);
        self.check_slowness(&mut found);
        self.check_space(&mut found);
        self.check_limits(&mut found);
        self.check_damage(&mut found);
        self.check_data_copies(&mut found);
        found.tentative.extend(self.archive_late_finding());
        self.check_setup(&mut found);
        self.check_controller(&mut found);
        self.check_credentials(&mut found);
        self.check_duplicate_processes(&mut found);
        self.check_machines_down(&mut found);
        self.check_unlisted_machines(&mut found);
        self.check_helm_rollback(&mut found);
        self.check_pending_edit(&mut found);
        self.check_joining_or_moving_machines(&mut found);
        self.check_redundancy(&mut found);
        self.check_network(&mut found);
        self.check_removed_machines(&mut found);
        self.check_survey_on_removed_machine(&mut found);
        self.check_cluster_name(&mut found);
        if let Some(dns) = dns {
            found.tentative.retain(|finding| finding.kind != dns.kind);
            found.confirmed.retain(|finding| finding.kind != dns.kind);
            found.confirmed.push(dns.clone());
        }
        self.leave_edit_to_controller(&mut found);
        found
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = &QueriedNode> {
        self.nodes.iter().filter(move |node| node.target.role == role)
    }

    /// Returns the acceptors that vote in the current epoch.
    fn voting_acceptors(&self) -> impl Iterator<Item = &QueriedNode> {
        self.nodes.iter().filter(|node| node.is_voting_acceptor())
    }

    /// Finds the node called `name`.
    fn node_named(&self, name: &str) -> Option<&QueriedNode> {
        // A node that the configuration does not list may have different names at different nodes,
        // so also match by id.
        let mut states = self.nodes.iter().filter_map(QueriedNode::state);
        let id = id_in(name).or_else(|| states.find_map(|state| state.unlisted.get(name).copied()));
        let has_id = |node: &QueriedNode| id == Some(node.target.id.get().into());
        self.nodes.iter().find(|node| node.target.name == name || has_id(node))
    }
}

/// Creates a finding about `nodes`, with the usual severity of `kind`.
fn finding(kind: Kind, nodes: &[&QueriedNode], text: String, advice: impl Into<String>) -> Finding {
    Finding {
        kind: kind.word().to_owned(),
        severity: kind.severity(),
        nodes: words::node_names(nodes),
        text,
        advice: advice.into(),
        value: None,
    }
}

impl Finding {
    /// Sets the number that the finding's text mentions, such as a percentage, for scripts to read.
    fn with_value(self, value: u64) -> Self {
        Self { value: Some(value), ..self }
    }
}

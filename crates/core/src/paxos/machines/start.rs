//! Decides whether a starting machine forms a cluster, joins one, resumes, or refuses to run.
//!
//! The danger is a second cluster: a machine that has lost its data, or has stale flags, must not
//! form a new cluster next to its old one. The command line gathers three facts, from the data
//! directory, the operator and the peers, and [`Start::decide`] makes the decision.

use crate::types::machines::PeerAddress;
use crate::types::planted::{Bug, planted};

/// A member's name in etcd's API, and its address.
pub type NamedAddress = (String, PeerAddress);

/// The state of the data directory at the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory {
    /// The directory has no data, and no trace of a cluster.
    Empty,
    /// The machine has begun to join, and has no data.
    Joining,
    /// The data is gone, but the directory still has a table of machines that lists other machines.
    Wiped,
    /// The directory has a restored snapshot, from which several machines form a cluster.
    Restored,
    /// The directory has a snapshot that was restored from a backup, to start a single-machine
    /// cluster.
    LoneRestore,
    /// The directory has the data of a member.
    Member,
    /// The directory has the data of a member whose cluster has never had another machine.
    LoneMember,
    /// The directory has data, and an epoch that has removed this machine.
    Removed,
}

/// The operator's instructions, from flags or from the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// Whether the cluster is new.
    pub intent: Intent,
    /// Which other machines the operator lists.
    pub list: List,
    /// Whether the machine is told to use another member's address; see [`is_address_of_another`].
    pub has_address_of_another: bool,
}

/// Whether a machine without data forms a new cluster, or how it joins an existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// The listed machines form a new cluster.
    New,
    /// The cluster exists, and an edit of the configuration files adds this machine.
    JoinByFile,
    /// The cluster exists, and an API request such as etcd's `MemberAdd` has added this machine.
    /// The machine must ask a member for its entry in the table of machines.
    JoinByCall,
}

/// Which other machines the operator's flags or configuration file list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    /// The operator lists no other machine.
    Alone,
    /// The operator lists other machines, and the data directory shows none of them to be new.
    Others,
    /// The operator lists additional machines, of which the data directory has no record.
    Strangers,
}

/// The result of asking the listed machines about their cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    /// The listed machines have not been asked yet.
    NotAsked,
    /// No listed machine has responded.
    Silent,
    /// The cluster has no table of machines, so the machines in the flags or the configuration file
    /// apply.
    NoTable,
    /// The cluster's table of machines lists this machine.
    Listed,
    /// The cluster does not include this machine.
    NotListed,
}

/// What a starting machine does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Ask the peers, and decide again. A machine without data first records on disk that it is
    /// joining.
    Ask,
    /// Form a cluster with the listed machines, unless one of them already belongs to a cluster.
    Form,
    /// Take part only in a cluster that has data: a running one, or a restored one.
    Join,
    /// Continue with the existing data.
    Resume,
    /// Continue with the data of a single-machine cluster, although the machine is told to join
    /// others. The operator may be about to add them, or may have the wrong data. So the running
    /// machine asks them; see [`Life::on_listed_peers`](super::Life::on_listed_peers).
    ResumeAndAsk,
    /// Exit with an error.
    Refuse(StartRefusal),
}

/// Why a machine does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StartRefusal {
    /// The machine belongs to an existing cluster, but has no data and knows no other member.
    #[error("this machine must join a cluster, but there is no data and no other member")]
    NobodyToAsk,
    /// The machine was never added to the cluster, or was removed.
    #[error("the cluster does not list this machine")]
    NotListed,
    /// The directory, or the address, is that of another member.
    #[error("the directory belongs to one member, and the address to another")]
    AddressOfAnother,
    /// The snapshot was restored for a cluster of one machine, but the operator lists other
    /// machines too. Each machine would form a cluster of its own.
    #[error("the restore had other members than these flags")]
    LoneRestore,
}

impl Directory {
    /// Whether the acceptor or the learner has data, or gets it from a restore.
    #[must_use]
    pub const fn has_data(self) -> bool {
        !matches!(self, Self::Empty | Self::Joining | Self::Wiped)
    }
}

impl Start {
    /// Decides what a starting machine does. After [`Start::Ask`], call this again with the peers'
    /// response.
    #[must_use]
    pub fn decide(directory: Directory, order: Order, peers: Peers) -> Self {
        if directory.has_data() {
            Self::decide_with_data(directory, order, peers)
        } else {
            Self::decide_without_data(directory, order, peers)
        }
    }

    /// Decides how a machine with data starts. The data takes precedence over the machines that the
    /// operator lists. The quorum may need this machine, so it asks its peers at most once and
    /// never waits for them.
    fn decide_with_data(directory: Directory, order: Order, peers: Peers) -> Self {
        let is_told_to_join = order.intent != Intent::New && order.list != List::Alone;
        match (directory, peers) {
            _ if order.has_address_of_another => Self::Refuse(StartRefusal::AddressOfAnother),
            _ if order.list == List::Alone && planted(Bug::ListOverData) => {
                Self::Refuse(StartRefusal::NobodyToAsk)
            }
            (Directory::LoneRestore, _) if order.list != List::Alone => {
                Self::Refuse(StartRefusal::LoneRestore)
            }
            (Directory::LoneRestore | Directory::Restored, _) => Self::Form,
            (Directory::Removed, _) => Self::Resume,
            (Directory::LoneMember, _) if is_told_to_join && planted(Bug::RefuseLongerList) => {
                Self::Refuse(StartRefusal::NobodyToAsk)
            }
            (Directory::LoneMember, _) if is_told_to_join => Self::ResumeAndAsk,
            (_, Peers::NotAsked) if order.list == List::Strangers => Self::Ask,
            _ => Self::Resume,
        }
    }

    /// Decides how a machine without data starts.
    ///
    /// In two cases the machine joins an existing cluster even with `Intent::New`. One is a
    /// directory that shows an unfinished join. The other is a wiped machine whose configuration
    /// lists no other machine, because it could form a second cluster alone. If other machines are
    /// listed, there is no such risk: they form a cluster only if all of them are empty.
    fn decide_without_data(directory: Directory, order: Order, peers: Peers) -> Self {
        let must_join = directory == Directory::Joining && !planted(Bug::ForgetJoining)
            || directory == Directory::Wiped && order.list == List::Alone;
        match (order.intent, peers) {
            (Intent::New, _) if !must_join => Self::Form,
            (Intent::JoinByFile, _) => Self::Join,
            _ if order.list == List::Alone => Self::Refuse(StartRefusal::NobodyToAsk),
            (_, Peers::NotAsked | Peers::Silent) => Self::Ask,
            (_, Peers::NoTable | Peers::Listed) => Self::Join,
            (_, Peers::NotListed) => Self::Refuse(StartRefusal::NotListed),
        }
    }
}

/// Returns whether the member `own` is told to use the `address` of another member, which suggests
/// that data directories were mixed up. `others` are the members that its data directory records,
/// and `list` is the configured member list.
///
/// Returns `false` if `list` explains the change: it gives the other member a new address, or it
/// omits that member and has `own` at `address`.
#[must_use]
pub fn is_address_of_another(
    (own, others): (&NamedAddress, &[NamedAddress]),
    address: &PeerAddress,
    list: &[NamedAddress],
) -> bool {
    let address_in_list = |name: &String| {
        list.iter()
            .find(|(listed_name, _)| listed_name == name)
            .map(|(_, listed_address)| listed_address)
    };
    let keeps_address = |name| match address_in_list(name) {
        Some(listed_address) => listed_address.is(address),
        None => !address_in_list(&own.0).is_some_and(|listed_address| listed_address.is(address)),
    };
    !own.1.is(address)
        && others.iter().any(|(name, stored)| stored.is(address) && keeps_address(name))
        && !planted(Bug::StartAtAnyAddress)
}

#[cfg(test)]
mod tests {
    use super::Directory::*;
    use super::*;

    #[test]
    fn every_combination_of_the_facts_keeps_the_rules() {
        let all = combinations();
        assert_eq!(all.len(), 8 * 18 * 5);
        for facts @ (directory, order, peers) in all {
            let start = Start::decide(directory, order, peers);
            let check = |rule, holds: bool| assert!(holds, "{rule}: {facts:?} gives {start:?}");
            let (is_alone, is_new) = (order.list == List::Alone, order.intent == Intent::New);
            let has_response = !matches!(peers, Peers::NotAsked | Peers::Silent);
            let is_refused = matches!(start, Start::Refuse(_));
            if start == Start::Ask {
                check("it asks only while that can help", !is_alone && !has_response);
                check("data waits for nobody", !directory.has_data() || peers == Peers::NotAsked);
            }
            if directory.has_data() {
                let would_split = directory == LoneRestore && !is_alone;
                let must_ask = directory == LoneMember && !is_alone && !is_new && !is_refused;
                check("a lone member asks first", (start == Start::ResumeAndAsk) == must_ask);
                let is_restored = matches!(directory, Restored | LoneRestore);
                check("data wins", is_refused == (would_split || order.has_address_of_another));
                check("data does not join", start != Start::Join);
                check(
                    "only a restore forms",
                    (start == Start::Form) == (is_restored && !is_refused),
                );
                continue;
            }
            let may_form = directory == Empty || directory == Wiped && !is_alone;
            check("only a new machine forms", (start == Start::Form) == (is_new && may_form));
            check("only data resumes", !matches!(start, Start::Resume | Start::ResumeAndAsk));
            if start != Start::Form {
                let is_welcome = matches!(peers, Peers::Listed | Peers::NoTable) && !is_alone;
                let may_join = is_welcome || order.intent == Intent::JoinByFile;
                check("it joins if it may", (start == Start::Join) == may_join);
                check("silence refuses nobody", !is_refused || is_alone || has_response);
            }
        }
    }

    #[test]
    fn a_member_takes_the_address_of_another_only_if_the_list_frees_it() {
        let at = |name: &str, port| (name.to_owned(), PeerAddress { host: "h".to_owned(), port });
        let is_wrong =
            |list: &[_]| is_address_of_another((&at("a", 1), &[at("b", 2)]), &at("", 2).1, list);
        assert!(is_wrong(&[]) && is_wrong(&[at("a", 1), at("b", 2)]) && is_wrong(&[at("c", 2)]));
        assert!(!is_wrong(&[at("a", 2), at("b", 1)]) && !is_wrong(&[at("a", 2)]));
    }

    fn combinations() -> Vec<(Directory, Order, Peers)> {
        use Peers::{Listed, NoTable, NotAsked, NotListed, Silent};
        let mut all = Vec::new();
        for directory in [Empty, Joining, Wiped, Restored, LoneRestore, Member, LoneMember, Removed]
        {
            for intent in [Intent::New, Intent::JoinByFile, Intent::JoinByCall] {
                for list in [List::Alone, List::Others, List::Strangers] {
                    for has_address_of_another in [false, true] {
                        let order = Order { intent, list, has_address_of_another };
                        let responses = [NotAsked, Silent, NoTable, Listed, NotListed];
                        all.extend(responses.map(|peers| (directory, order, peers)));
                    }
                }
            }
        }
        all
    }
}

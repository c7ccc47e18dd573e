//! Decides whether a starting machine forms a cluster, joins one, resumes, or refuses to run.

use crate::types::machines::PeerAddress;
use crate::types::{Bug, planted};

/// A member's name in etcd's API, and its address.
pub type NamedAddress = (String, PeerAddress);

/// What the data directory says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory {
    /// Nothing.
    Empty,
    /// The machine has begun to join, and has no data.
    Joining,
    /// The data is gone, but a table with other machines is left.
    Wiped,
    /// It has a snapshot, from which several machines form a cluster.
    Restored,
    /// It has a snapshot for a cluster of this machine alone.
    LoneRestore,
    /// It has the data of a member.
    Member,
    /// The same, and its cluster has never had another machine.
    LoneMember,
    /// It has data, and an epoch that has removed the machine.
    Removed,
}

/// What the operator says, by flags or files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// Whether the cluster is new.
    pub intent: Intent,
    /// Which machines it has.
    pub list: List,
    /// See [`is_address_of_another`].
    pub has_address_of_another: bool,
}

/// How a machine without data gets a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// The listed machines form one.
    New,
    /// It exists, and an edit of the files adds the machine.
    JoinByFile,
    /// It exists, and a member must tell the machine its place.
    JoinByCall,
}

/// Whom the operator lists besides this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    /// Nobody.
    Alone,
    /// Other machines.
    Others,
    /// Other machines, and the directory has never heard of some.
    Strangers,
}

/// What the listed machines say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    /// Nobody has asked them yet.
    NotAsked,
    /// None has answered.
    Silent,
    /// Their cluster has no table, so the list counts.
    NoTable,
    /// Their table has this machine.
    Listed,
    /// Their cluster does not have this machine.
    NotListed,
}

/// What a starting machine does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// It asks the peers, and decides again. Without data, it first stores that it is joining.
    Ask,
    /// It forms a cluster with the listed machines, unless one of them has one.
    Form,
    /// It takes part only in a cluster that has data: one that runs, or a restored one.
    Join,
    /// It goes on with its data.
    Resume,
    /// It does not run.
    Refuse(StartRefusal),
}

/// Why a machine does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StartRefusal {
    /// It would have to form a cluster, although it belongs to one.
    #[error("this machine must join a cluster, but there is no data and no other member")]
    NobodyToAsk,
    /// Nobody has added it, or it was removed.
    #[error("the cluster does not list this machine")]
    NotListed,
    /// The directory, or the address, is that of another member.
    #[error("the directory belongs to one member, and the address to another")]
    AddressOfAnother,
    /// Each machine would form a cluster of its own.
    #[error("the restore had other members than these flags")]
    LoneRestore,
    /// Its data is of another cluster than the one that it is told to join.
    #[error("this member has formed a cluster alone, so it cannot join others")]
    FormedAlone,
}

impl Directory {
    /// Whether the acceptor or the learner has data, or gets it from a restore.
    #[must_use]
    pub const fn has_data(self) -> bool {
        !matches!(self, Self::Empty | Self::Joining | Self::Wiped)
    }
}

impl Start {
    /// The one decision at a start.
    #[must_use]
    pub fn decide(directory: Directory, order: Order, peers: Peers) -> Self {
        if directory.has_data() {
            Self::with_data(directory, order, peers)
        } else {
            Self::without_data(directory, order, peers)
        }
    }

    /// Data wins over lists. The quorum may need this machine, so it asks at most once.
    fn with_data(directory: Directory, order: Order, peers: Peers) -> Self {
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
            (Directory::LoneMember, _) if is_told_to_join => {
                Self::Refuse(StartRefusal::FormedAlone)
            }
            (_, Peers::NotAsked) if order.list == List::Strangers => Self::Ask,
            _ => Self::Resume,
        }
    }

    /// What the directory remembers wins over "new". Several machines form a cluster only if all
    /// are empty, so a wiped one is dangerous only alone.
    fn without_data(directory: Directory, order: Order, peers: Peers) -> Self {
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

/// Whether the member `own` is told to take the `address` that one of the `others` has in its
/// directory. That is right only if `list` moves the other one, or has `own` in its place.
#[must_use]
pub fn is_address_of_another(
    (own, others): (&NamedAddress, &[NamedAddress]),
    address: &PeerAddress,
    list: &[NamedAddress],
) -> bool {
    let listed = |name: &String| list.iter().find(|(its, _)| its == name).map(|(_, at)| at);
    let stays = |name| match listed(name) {
        Some(at) => at.is(address),
        None => !listed(&own.0).is_some_and(|at| at.is(address)),
    };
    !own.1.is(address)
        && others.iter().any(|(name, at)| at.is(address) && stays(name))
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
            let has_answer = !matches!(peers, Peers::NotAsked | Peers::Silent);
            let is_refused = matches!(start, Start::Refuse(_));
            if start == Start::Ask {
                check("it asks only while that can help", !is_alone && !has_answer);
                check("data waits for nobody", !directory.has_data() || peers == Peers::NotAsked);
            }
            if directory.has_data() {
                let would_split = directory == LoneRestore && !is_alone
                    || directory == LoneMember && !is_alone && !is_new;
                let is_restored = matches!(directory, Restored | LoneRestore);
                check("data wins", is_refused == (would_split || order.has_address_of_another));
                check("data does not join", start != Start::Join);
                check(
                    "only a restore forms",
                    (start == Start::Form) == (is_restored && !is_refused),
                );
                continue;
            }
            let knows_no_better = directory == Empty || directory == Wiped && !is_alone;
            check(
                "only a new machine forms",
                (start == Start::Form) == (is_new && knows_no_better),
            );
            check("only data resumes", start != Start::Resume);
            if start != Start::Form {
                let is_welcome = matches!(peers, Peers::Listed | Peers::NoTable) && !is_alone;
                let may_join = is_welcome || order.intent == Intent::JoinByFile;
                check("it joins if it may", (start == Start::Join) == may_join);
                check("silence refuses nobody", !is_refused || is_alone || has_answer);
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
                        let answers = [NotAsked, Silent, NoTable, Listed, NotListed];
                        all.extend(answers.map(|peers| (directory, order, peers)));
                    }
                }
            }
        }
        all
    }
}

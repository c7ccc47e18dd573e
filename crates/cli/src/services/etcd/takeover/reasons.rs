//! Says why a takeover waits, and what the operator can do about it.

use paxosd_core::takeover::{EtcdMember, Obstacle, Response};

/// The way out of a takeover that cannot begin.
const RESTART_ETCD: &str = "start etcd on all members again";

/// The sentence that follows the names of members on which no paxosd responds.
const ALL_TOGETHER_ADVICE: &str =
    ". All members must run paxosd at the same time; remove a lost member from etcd first";

/// Describes `obstacle` in one line. `has_peer_ca` says whether the members authenticate each other
/// with certificates, and not with their token.
pub(super) fn describe(obstacle: &Obstacle, has_peer_ca: bool) -> String {
    match obstacle {
        Obstacle::Absent(members) => {
            let describe = |(member, response): &(EtcdMember, Option<Response>)| {
                format!("{} {}", member.name, describe_absence(response.as_ref(), has_peer_ca))
            };
            let mut parts: Vec<String> = members.iter().map(describe).collect();
            parts.sort();
            let is_away = |(_, response): &(_, _)| {
                matches!(response, Some(Response::Etcd | Response::Silent(_)))
            };
            let advice = if members.iter().any(is_away) { ALL_TOGETHER_ADVICE } else { "" };
            parts.join("; ") + advice
        }
        Obstacle::OpenMemberChange(member) => format!(
            "the log of {} ends in an unfinished change of the members; {RESTART_ETCD}, and stop \
             it cleanly",
            member.name
        ),
        Obstacle::NeverStarted(member) => {
            format!("{}; {RESTART_ETCD}, and start or remove that member", never_started(member))
        }
        Obstacle::Lagging(member) => format!(
            "{} has missed the last changes of the members; {RESTART_ETCD}, until it has caught up",
            member.name
        ),
        Obstacle::NoMajority(members) => format!(
            "a majority of the members needs etcd's data, but these have none: {}; check their \
             --data-dir",
            names(members)
        ),
        Obstacle::HigherRevision(member) => format!(
            "the database of {} has a higher revision than the most up-to-date log leads to, so \
             etcd's members may differ; {RESTART_ETCD}, and compare them with `etcdctl endpoint \
             hashkv --cluster`",
            member.name
        ),
        Obstacle::Importing(member) => format!("{} imports the data", member.name),
        Obstacle::NextStepOf(members) => format!("the next step is up to {}", names(members)),
    }
}

/// Describes a member that was added to etcd, but has no name yet.
pub(super) fn never_started(member: &EtcdMember) -> String {
    let urls = member.peer_urls.join(",");
    format!("the member {:x} at {urls} was added to etcd, but has never started", member.id)
}

/// Says what a member does instead of taking part. The text continues the member's name.
fn describe_absence(response: Option<&Response>, has_peer_ca: bool) -> String {
    match response {
        None | Some(Response::WithoutLog) => "has not reported yet".to_owned(),
        Some(Response::Silent(why)) => format!("does not respond as expected ({why})"),
        Some(Response::Etcd) => "still runs etcd".to_owned(),
        Some(Response::Refused) if has_peer_ca => "refuses the peer certificate of this member, \
            which must name this member's host without a wildcard"
            .to_owned(),
        Some(Response::Refused) => {
            "has another --initial-cluster-token, but all need the same one".to_owned()
        }
        Some(Response::OtherMembers) => {
            "has no data, and must list all members in --initial-cluster".to_owned()
        }
        Some(Response::OtherData) => "has data of paxosd or a restored snapshot, but needs etcd's \
            own directory or an empty one"
            .to_owned(),
        Some(Response::InCluster) => "already runs in a cluster of paxosd, which may be a new and \
            empty one, so keep this member's directory"
            .to_owned(),
        Some(Response::Report(_)) => {
            "has the directory of another member, or of another etcd cluster".to_owned()
        }
    }
}

/// Lists the names of `members` in alphabetical order.
pub(super) fn names(members: &[EtcdMember]) -> String {
    let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}

//! Converts the members in etcd's data into the member list of the new cluster.

use paxosd_config::Url;
use paxosd_core::takeover::{EtcdLog, EtcdMember};

use crate::output::exit::{Exit, Failure};
use crate::services::etcd::{Flags, Members};

/// Returns the list of a cluster with these `members`, in which this member has the id `own_id`.
///
/// The list does not depend on `--initial-cluster`, which differs between members that have joined
/// at different times.
pub(super) fn members_of(
    members: &[EtcdMember],
    own_id: u64,
    flags: &Flags,
) -> Result<Members, Failure> {
    let names: Vec<String> = members.iter().map(|member| unique_name(member, members)).collect();
    let mut own_name = None;
    let mut listed = Vec::new();
    for (member, name) in members.iter().zip(&names) {
        // The only member never calls its peer URL, so the stored one may be long outdated.
        let advertised = flags.advertised_peer_url()?.filter(|_| members.len() == 1);
        listed.push((name.as_str(), advertised.map_or_else(|| peer_url(member), Ok)?));
        own_name = own_name.or((member.id == own_id).then_some(name));
    }
    Members::from_etcd(own_name.ok_or_else(removed_failure)?, listed, flags)
}

/// Returns the URL at which the other members reach `member`.
pub(super) fn peer_url(member: &EtcdMember) -> Result<Url, Failure> {
    Url::all_in(&member.peer_urls).max_by_key(Url::rank).ok_or_else(|| {
        let urls = member.peer_urls.join(",");
        Failure::new(Exit::Refused, format!("paxosd cannot use the peer URL {urls} in etcd's data"))
            .hint("start etcd, and change it to http://HOST:PORT with `etcdctl member update`")
    })
}

/// Fails unless the flags give this member the peer URL that etcd's data has for it. Otherwise a
/// copy of a directory, started for a test, would call the members of the original cluster.
pub(super) fn check_own_url(log: &EtcdLog, flags: &Flags) -> Result<(), Failure> {
    let own = log.member(log.member_id).ok_or_else(removed_failure)?;
    // etcd ignores the advertised URL after the first start, so some members no longer have it.
    let mut given = flags.urls("initial-advertise-peer-urls")?;
    if given.is_empty() {
        given = flags.urls("listen-peer-urls")?;
    }
    let is_given = |stored: Url| {
        let stored = stored.peer_address();
        given.iter().any(|url| url.clone().peer_address().is(&stored))
    };
    if log.members.len() == 1 || Url::all_in(&own.peer_urls).any(is_given) {
        return Ok(());
    }
    let url = peer_url(own)?;
    let message = format!(
        "etcd's data belongs to the member {} at {url}, but the flags advertise another peer URL",
        own.name
    );
    Err(Failure::new(Exit::Refused, message)
        .hint(format!("if this is that member, set --initial-advertise-peer-urls={url}"))
        .append_hint("to try paxosd on a copy of the data, restore a snapshot instead"))
}

/// Returns the warnings about etcd's `members`, and about the list in this member's `flags`.
pub(super) fn warnings(members: &[EtcdMember], flags: &Flags) -> Vec<String> {
    let mut warnings = Vec::new();
    for member in members {
        let name = &member.name;
        if member.is_learner {
            warnings.push(format!(
                "etcd's learner {name} becomes a voting member; to keep it without a vote, remove \
                 it after the takeover, and add it again with --learner"
            ));
        }
        if let (2.., Ok(url)) = (member.peer_urls.len(), peer_url(member)) {
            warnings.push(format!("{name} has several peer URLs, of which paxosd uses only {url}"));
        }
    }
    let lists_only_itself = Members::from_flags(flags).is_ok_and(|it| it.is_single_member());
    if members.len() > 1 && lists_only_itself && !flags.joins_existing_cluster().unwrap_or(true) {
        warnings.push(
            "this member's flags list no other member, so it would begin an empty cluster if it \
             lost its disk; set --initial-cluster-state=existing"
                .to_owned(),
        );
    }
    warnings
}

/// Returns the error for a member that the members in etcd's data do not include.
pub(super) fn removed_failure() -> Failure {
    Failure::new(Exit::Refused, "etcd's list of members does not include this member")
        .hint("if it was removed, do not start it")
        .append_hint("if it was just added, start etcd on all members until it has caught up")
}

/// Returns the name of `member` in the new cluster. etcd allows several members with one name, but
/// paxosd does not, so such a name gets the member id as a suffix.
fn unique_name(member: &EtcdMember, all: &[EtcdMember]) -> String {
    let is_shared = all.iter().any(|other| other.name == member.name && other.id != member.id);
    match member.name.as_str() {
        "" => format!("member-{:x}", member.id),
        name if is_shared => format!("{name}-{:x}", member.id),
        name => name.to_owned(),
    }
}

//! Determines the members of the cluster after all entries of a log.
//!
//! Before 3.6, etcd takes its members from the v2 store of its last snapshot, and the database's
//! list may lag or lack promotions. From 3.6 on, etcd takes its members from the database. In both
//! cases the later entries are applied. etcd validates a change only when it applies the change, so
//! the log also contains changes that have no effect.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::takeover::EtcdMember;
use prost::Message as _;
use serde::Deserialize;

use super::database::DatabaseState;
use super::log::RaftLog;
use super::raft::{
    ADD_LEARNER, ADD_VOTER, ConfChange, ENTRY_CONF_CHANGE, Entry, REMOVE_MEMBER, UPDATE_MEMBER,
};
use super::request::ClusterRequest;
use super::{Directory, Inexact, StoppedError, minor_version_of, snap};
use crate::bolt::Pair;

/// The first minor version in which the database has the authoritative list of members, and in
/// which the number of learners can be configured.
const MEMBERS_IN_DATABASE_FROM: u64 = 6;

/// The current and the former members of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Membership {
    pub(super) members: BTreeMap<u64, EtcdMember>,
    /// The ids of the removed members, which can never be added again.
    pub(super) removed: BTreeSet<u64>,
    /// Whether the v2 store from which the members were read also has keys of applications.
    pub(super) has_v2_keys: bool,
}

/// What an entry changes about the cluster.
pub(super) enum ClusterChange {
    /// The entry adds, removes, updates or promotes a member.
    Members(Entry),
    /// A member publishes its name, which it does after each start.
    Name { member_id: u64, name: String },
    /// The members have agreed on this minor version.
    MinorVersion(u64),
}

/// A member, or some of its attributes, in etcd's JSON.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct MemberJson {
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
    /// Whether the change promotes a learner, and does not add a member.
    is_promote: bool,
}

impl Membership {
    /// Returns the members after all entries of `log`.
    pub(super) fn after_log(
        directory: &impl Directory,
        database: &DatabaseState,
        log: &RaftLog,
    ) -> Result<Self, StoppedError> {
        let is_in_database = database.minor_version >= Some(MEMBERS_IN_DATABASE_FROM);
        let (mut membership, applied) = if is_in_database {
            (database.membership.clone(), database.consistent_index)
        } else if log.snapshot.index == 0 {
            (Self::default(), 0)
        } else {
            (snap::read_members(directory, log.snapshot)?, log.snapshot.index)
        };
        for (index, change) in log.changes_after(applied) {
            match change {
                ClusterChange::Members(entry) => {
                    membership.apply(entry, is_in_database).map_err(|it| it.at(*index))?;
                }
                ClusterChange::Name { member_id, name } => {
                    if let Some(member) = membership.members.get_mut(member_id) {
                        member.name.clone_from(name);
                    }
                }
                ClusterChange::MinorVersion(_) => {}
            }
        }
        Ok(membership)
    }

    /// Decodes the database's buckets of current and of removed members.
    pub(super) fn of_buckets(members: &[Pair], removed: &[Pair]) -> Option<Self> {
        let member = |(id, json): &Pair| {
            let id = parse_member_id(id)?;
            Some((id, MemberJson::parse(json)?.with_id(id)))
        };
        Some(Self {
            members: members.iter().map(member).collect::<Option<_>>()?,
            removed: removed.iter().map(|(id, _)| parse_member_id(id)).collect::<Option<_>>()?,
            has_v2_keys: false,
        })
    }

    /// Applies a change of the members, unless etcd rejects the change.
    fn apply(&mut self, entry: &Entry, has_learner_setting: bool) -> Result<(), Inexact> {
        let change =
            ConfChange::decode(&*entry.data).ok().filter(|_| entry.kind == ENTRY_CONF_CHANGE);
        let ConfChange { kind, member_id: id, context } = change.ok_or(Inexact::Unknown)?;
        if self.removed.contains(&id) {
            return Ok(());
        }
        if kind == REMOVE_MEMBER {
            self.removed.extend(self.members.remove(&id).map(|member| member.id));
            return Ok(());
        }
        let json = MemberJson::parse(&context).ok_or(Inexact::Unknown)?;
        let is_promotion = json.is_promote;
        let new = json.with_id(id);
        let others = || self.members.values().filter(|member| member.id != id);
        let is_url_taken =
            others().flat_map(|it| &it.peer_urls).any(|url| new.peer_urls.contains(url));
        let is_second_learner = new.is_learner && others().any(|member| member.is_learner);
        match (kind, self.members.get_mut(&id)) {
            (ADD_VOTER | ADD_LEARNER, Some(member)) if is_promotion => member.is_learner = false,
            (UPDATE_MEMBER, Some(member)) if !is_url_taken => member.peer_urls = new.peer_urls,
            (ADD_VOTER | ADD_LEARNER, None) if !is_promotion && !is_url_taken => {
                if !is_second_learner {
                    self.members.insert(id, new);
                } else if has_learner_setting {
                    return Err(Inexact::LearnerLimit);
                }
            }
            (ADD_VOTER | ADD_LEARNER | UPDATE_MEMBER, _) => {}
            _ => return Err(Inexact::Unknown),
        }
        Ok(())
    }
}

impl ClusterChange {
    /// Returns the name or the version that `request` publishes, if any.
    pub(super) fn of_request(request: ClusterRequest) -> Option<Self> {
        if let Some(attributes) = request.attributes {
            return Some(Self::Name {
                member_id: attributes.member_id,
                name: attributes.name?.text,
            });
        }
        if let Some(version) = request.version {
            return minor_version_of(version.text.as_bytes()).map(Self::MinorVersion);
        }
        if request.method != "PUT" {
            return None;
        }
        if request.path == "/0/version" {
            return minor_version_of(&request.value).map(Self::MinorVersion);
        }
        let id = request.path.strip_prefix(b"/0/members/")?.strip_suffix(b"/attributes")?;
        let name = MemberJson::parse(&request.value)?.name;
        Some(Self::Name { member_id: parse_member_id(id)?, name })
    }
}

impl MemberJson {
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    pub(super) fn with_id(self, id: u64) -> EtcdMember {
        let peer_urls = self.peer_urls.unwrap_or_default();
        EtcdMember { id, name: self.name, peer_urls, is_learner: self.is_learner }
    }
}

/// Parses a member id in a key or a path, where etcd writes it in hexadecimal.
pub(super) fn parse_member_id(text: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(text).ok()?, 16).ok()
}

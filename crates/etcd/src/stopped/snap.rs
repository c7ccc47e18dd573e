//! Reads the members from a `.snap` file, which holds etcd's v2 store as a tree in JSON.

#![expect(clippy::zero_sized_map_values, reason = "a set cannot be read from a JSON object")]

use std::collections::BTreeMap;
use std::io::Read as _;

use bytes::Bytes;
use paxosd_core::takeover::Position;
use prost::Message as _;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::members::{MemberJson, Membership, parse_member_id};
use super::raft::{RaftSnapshot, SnapFile, SnapshotMetadata};
use super::{Damage, Directory, FileName, StoppedError};

#[derive(Deserialize)]
struct V2Store {
    #[serde(rename = "Root")]
    root: Node<Namespaces>,
}

/// The two directories at the root of the v2 store.
#[derive(Deserialize)]
struct Namespaces {
    #[serde(rename = "0")]
    cluster: Option<Node<ClusterDirectory>>,
    #[serde(rename = "1")]
    keys: Option<Node<Names>>,
}

#[derive(Deserialize)]
struct ClusterDirectory {
    members: Option<Node<BTreeMap<String, Node<MemberDirectory>>>>,
    removed_members: Option<Node<Names>>,
}

#[derive(Deserialize)]
struct MemberDirectory {
    /// The peer URLs, and whether the member is a learner.
    #[serde(rename = "raftAttributes")]
    raft_attributes: Leaf,
    /// The name, once the member has published it.
    attributes: Option<Leaf>,
}

/// The children of a directory of which only the names are needed.
type Names = BTreeMap<String, IgnoredAny>;

/// A directory of the v2 store.
#[derive(Deserialize)]
struct Node<T> {
    #[serde(rename = "Children")]
    children: Option<T>,
}

/// A key of the v2 store whose value is JSON again.
#[derive(Deserialize)]
struct Leaf {
    #[serde(rename = "Value")]
    value: String,
}

/// Returns the name of the `.snap` file for the snapshot at `position`.
pub(super) fn snap_file_name(position: Position) -> FileName {
    FileName::Snap(format!("{:016x}-{:016x}.snap", position.term, position.index))
}

/// Returns the members in the snapshot at `position`.
pub(super) fn read_members(
    directory: &impl Directory,
    position: Position,
) -> Result<Membership, StoppedError> {
    let name = snap_file_name(position);
    let mut bytes = Vec::new();
    let read = directory.open(&name).and_then(|mut file| file.read_to_end(&mut bytes));
    read.map_err(|error| Damage::Io(error).in_file(&name))?;
    let members = decode_store(bytes.into(), position).and_then(members_in);
    members.ok_or_else(|| Damage::Snap.in_file(&name))
}

fn decode_store(file: Bytes, Position { term, index }: Position) -> Option<V2Store> {
    let file = SnapFile::decode(file).ok()?;
    if file.checksum != crc32c::crc32c(&file.snapshot) {
        return None;
    }
    let snapshot = RaftSnapshot::decode(file.snapshot).ok()?;
    if snapshot.metadata? != (SnapshotMetadata { index, term }) {
        return None;
    }
    serde_json::from_slice(&snapshot.store).ok()
}

fn members_in(store: V2Store) -> Option<Membership> {
    let namespaces = store.root.children?;
    let cluster = namespaces.cluster?.children?;
    let has_v2_keys = namespaces.keys.and_then(|it| it.children).is_some_and(|it| !it.is_empty());
    let mut membership = Membership { has_v2_keys, ..Membership::default() };
    for (id, node) in cluster.members?.children? {
        let id = parse_member_id(id.as_bytes())?;
        let directory = node.children?;
        let mut member = MemberJson::parse(directory.raft_attributes.value.as_bytes())?;
        if let Some(attributes) = directory.attributes {
            member.name = MemberJson::parse(attributes.value.as_bytes())?.name;
        }
        membership.members.insert(id, member.with_id(id));
    }
    for id in cluster.removed_members.and_then(|it| it.children).unwrap_or_default().keys() {
        membership.removed.insert(parse_member_id(id.as_bytes())?);
    }
    Some(membership)
}

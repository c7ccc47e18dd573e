//! Reads everything that a store contains, so that two stores can be compared.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{Client, items, number, revision_of};

/// The contents of a store that nobody changes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) revision: u64,
    /// The revision of the last compaction, or 0.
    pub(super) compacted: u64,
    /// The keys, the history, the leases, the users and the roles, each under a name.
    pub(super) lists: BTreeMap<String, Vec<Value>>,
}

impl Contents {
    /// Reads the contents with a client that has all permissions.
    pub(super) fn read(root: &mut Client) -> Self {
        let all_keys = json!({ "key": "AA==", "range_end": "AA==" });
        let current = root.must("kv/range", &all_keys);
        let revision = revision_of(&current);
        let mut watched = all_keys.clone();
        watched["prev_kv"] = true.into();
        let is_last = |event: &Value| number(&event["kv"]["mod_revision"]) == revision;
        let (compacted, history) = match root.watch(&watched, 1, is_last) {
            Ok(history) => (0, history),
            Err(compacted) => (compacted, root.watch(&watched, compacted + 1, is_last).unwrap()),
        };
        let mut oldest = all_keys;
        oldest["revision"] = compacted.max(1).into();
        let lists = [
            ("keys", items(&current["kvs"]).to_vec()),
            ("keys at the compaction", items(&root.must("kv/range", &oldest)["kvs"]).to_vec()),
            ("history", history),
            ("leases", leases(root)),
            ("users", users_or_roles(root, "user", "users", "name")),
            ("roles", users_or_roles(root, "role", "roles", "role")),
        ];
        Self {
            revision,
            compacted,
            lists: lists.map(|(name, list)| (name.to_owned(), list)).into(),
        }
    }

    /// Describes the first difference from `expected`.
    pub(super) fn difference(&self, expected: &Self) -> Option<String> {
        let in_lists = self.lists.iter().find_map(|(name, found)| {
            let expected = &expected.lists[name];
            let mut places = 0..found.len().max(expected.len());
            let at = places.find(|at| found.get(*at) != expected.get(*at))?;
            let [found, expected] = [found, expected].map(|list| json!(list.get(at)));
            Some(format!("item {at} of the {name} is {found} instead of {expected}"))
        });
        let [found, expected] = [self, expected].map(|it| (it.revision, it.compacted));
        let in_revisions = (found != expected)
            .then(|| format!("the revision and the compaction are {found:?}, not {expected:?}"));
        in_revisions.into_iter().chain(in_lists).reduce(|first, second| first + "; " + &second)
    }
}

/// Returns each lease with its granted time and its keys.
fn leases(root: &mut Client) -> Vec<Value> {
    let listed = root.must("lease/leases", &json!({}));
    let mut ids: Vec<u64> = items(&listed["leases"]).iter().map(|it| number(&it["ID"])).collect();
    ids.sort_unstable();
    let describe = |id: u64| {
        let lease = root.must("lease/timetolive", &json!({ "ID": id.to_string(), "keys": true }));
        let mut keys = items(&lease["keys"]).to_vec();
        keys.sort_by_key(Value::to_string);
        json!({ "id": id, "ttl": lease["grantedTTL"], "keys": keys })
    };
    ids.into_iter().map(describe).collect()
}

/// Returns each user with its roles, or each role with its permissions.
fn users_or_roles(root: &mut Client, kind: &str, list_field: &str, name_field: &str) -> Vec<Value> {
    let listed = root.must(&format!("auth/{kind}/list"), &json!({}));
    let describe = |name: &Value| {
        let found = root.must(&format!("auth/{kind}/get"), &json!({ name_field: name }));
        // etcd 3.5 and later list a permission for the role `root`, which is not stored.
        let permissions = if name == "root" { &Value::Null } else { &found["perm"] };
        json!({ "name": name, "roles": found["roles"], "permissions": permissions })
    };
    items(&listed[list_field]).iter().map(describe).collect()
}

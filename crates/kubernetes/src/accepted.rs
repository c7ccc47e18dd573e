//! The `ConfigMap` `paxos-accepted`, which has the last accepted file and the ledger of the nodes.
//!
//! The pods mount it, and a node starts from it if it cannot use the file in `paxos-config`. A node
//! whose line has been deleted must be able to restart until the members have changed. So each
//! earlier file stays, under the key `earlier-DIGEST.yaml`, while such a node needs it.

use paxosd_config::{Config, Env};
use paxosd_core::rollout::{Identity, Ledger, Listing};
use paxosd_core::types::xxh3::xxh3_64;
use serde_json::{Value, json};

use crate::FILE_KEY;
use crate::json::{set, value_at, version_of};
use crate::objects::Objects;

/// The name of the `ConfigMap`.
pub(crate) const ACCEPTED: &str = "paxos-accepted";

/// The key of the ledger.
const LEDGER_KEY: &str = "nodes";

/// The beginning of the key of an earlier file.
const EARLIER_PREFIX: &str = "earlier-";

/// The content of the `ConfigMap`. It is empty if the `ConfigMap` does not exist.
#[derive(Debug, Clone, Default)]
pub(crate) struct Accepted {
    /// The last accepted file.
    pub(crate) file: Option<String>,
    /// The earlier files that removed nodes still need.
    earlier_files: Vec<String>,
    pub(crate) ledger: Option<Ledger>,
    /// The `resourceVersion` that was read, on which the next write is conditional.
    version: String,
}

impl Accepted {
    /// Reads the `ConfigMap` from `objects`.
    pub(crate) fn of(objects: &Objects) -> Self {
        let Some(object) = objects.get("ConfigMap", ACCEPTED) else { return Self::default() };
        let data = value_at(object, "/data");
        let text = |key: &str| data.get(key).and_then(Value::as_str);
        let keys = data.as_object().into_iter().flat_map(|data| data.keys());
        let earlier =
            keys.filter(|key| key.starts_with(EARLIER_PREFIX)).filter_map(|key| text(key));
        Self {
            file: text(FILE_KEY).map(str::to_owned),
            earlier_files: earlier.map(str::to_owned).collect(),
            ledger: text(LEDGER_KEY).map(Ledger::parse),
            version: version_of(object).to_owned(),
        }
    }

    /// Parses the last accepted file with the pods' variables `env`.
    pub(crate) fn config(&self, env: &Env) -> Option<Config> {
        parse_file(self.file.as_deref()?, env).ok()
    }

    /// Parses all stored files, the last accepted one first.
    pub(crate) fn configs(&self, env: &Env) -> Vec<Config> {
        let files = self.file.iter().chain(&self.earlier_files);
        files.filter_map(|text| parse_file(text, env).ok()).collect()
    }

    /// Returns the `ConfigMap` that stores only `ledger`, and no file.
    pub(crate) fn without_files(&self, ledger: &Ledger) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": ACCEPTED, "resourceVersion": self.version},
            "data": {LEDGER_KEY: ledger.to_string()},
        })
    }

    /// Returns the `ConfigMap` that stores `config` as the accepted file, with `ledger`.
    pub(crate) fn updated(&self, config: &Config, ledger: &Ledger, env: &Env) -> Value {
        let mut object = self.without_files(ledger);
        set(&mut object, &["data", FILE_KEY], config.text());
        let mut needy = ledger.leaving(&listing_of(config));
        for earlier in self.configs(env) {
            let count = needy.len();
            needy.retain(|name| earlier.named(name).is_none());
            if needy.len() < count {
                let key = format!("{EARLIER_PREFIX}{}.yaml", digest_of(earlier.text()));
                set(&mut object, &["data", &key], earlier.text());
            }
        }
        object
    }
}

/// Parses the text of a file from a `ConfigMap`.
pub(crate) fn parse_file(text: &str, env: &Env) -> Result<Config, paxosd_config::ConfigErrors> {
    Config::parse(FILE_KEY.to_owned(), text.to_owned(), env)
}

/// Returns the hash by which reports and keys name the file `text`.
pub(crate) fn digest_of(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}

pub(crate) fn listing_of(config: &Config) -> Listing {
    let nodes = config.nodes.iter();
    nodes.map(|node| (node.name.clone(), Identity { id: node.id, role: node.role })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{line, shipped_file, without_node};

    #[test]
    fn an_earlier_file_stays_while_a_removed_node_needs_it() {
        let first = shipped_file();
        let second = without_node(&first, "learner1") + &line("learner3", 11);
        let third = without_node(&second, "learner3");
        let mut ledger = Ledger::default();
        let mut accepted = Accepted::default();
        for text in [&first, &second, &third] {
            for (name, identity) in listing_of(&parse_file(text, &Env::new()).unwrap()) {
                ledger.mark_created(&name, identity);
            }
            accepted = store(&accepted, text, &ledger);
        }
        assert_eq!(accepted.file.as_ref(), Some(&third));
        assert!([&first, &second].iter().all(|text| accepted.earlier_files.contains(text)));

        ledger.mark_removed("learner1", true);
        accepted = store(&accepted, &third, &ledger);
        assert_eq!(accepted.earlier_files, [second]);
        assert_eq!(accepted.ledger, Some(ledger));
    }

    fn store(old: &Accepted, text: &str, ledger: &Ledger) -> Accepted {
        let env = Env::new();
        let mut objects = Objects::default();
        objects.extend([old.updated(&parse_file(text, &env).unwrap(), ledger, &env)]);
        Accepted::of(&objects)
    }
}

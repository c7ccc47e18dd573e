//! Reads etcd's flags from its `--config-file`.

use std::collections::BTreeMap;
use std::mem;

use paxosd_node::access::NamedFile;
use serde_yaml::Value;

use super::flags::ACTION_FLAGS;
use super::table::{Flag, Handling};
use super::{Flags, usage_error};
use crate::output::exit::Failure;

const CLIENT_TLS: &str = "client-transport-security";
const PEER_TLS: &str = "peer-transport-security";
const DISCOVERY: &str = "discovery-config";

/// The keys that etcd reads in its two sections for TLS, and only there.
const TLS_KEYS: [&str; 10] = [
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
    "allowed-cn",
    "allowed-hostname",
    "skip-client-san-verification",
];

/// The other flags that etcd ignores at the top level of the file, and that paxosd would refuse.
const FLAGS_WITHOUT_KEY: [&str; 4] =
    ["client-crl-file", "client-cert-allowed-hostname", "discovery-token", "discovery-endpoints"];

impl Flags {
    /// Reads the flags from `file`. As in etcd, the file replaces all flags and variables.
    pub(super) fn replace_by_config_file(&mut self, file: &str) -> Result<(), Failure> {
        let text = NamedFile::new("--config-file", file, None).text().map_err(usage_error)?;
        let invalid = |error: serde_yaml::Error| usage_error(format!("{file}: {error}"));
        let mut document: Value = serde_yaml::from_str(&text).map_err(invalid)?;
        document.apply_merge().map_err(invalid)?;
        let others = mem::take(&mut self.values);
        self.read_section("", document)?;
        for Flag { name, handling, .. } in Flag::all() {
            let Some(value) = others.get(name).filter(|it| !it.is_empty()) else { continue };
            if ACTION_FLAGS.contains(&name) || self.text(name) == Some(value) {
                self.values.insert(name, value.clone());
            } else if matches!(handling, Handling::RestrictsAccess | Handling::Refused(_)) {
                return Err(usage_error(format!("--{name} has no effect beside --config-file"))
                    .hint("move it into the file, or remove the flag or its variable"));
            } else {
                self.add_warning(format!("--{name} is ignored: only --config-file counts"));
            }
        }
        Ok(())
    }

    /// Reads the mapping `entries`. `section` is its key, or empty for the top level.
    fn read_section(&mut self, section: &str, entries: Value) -> Result<(), Failure> {
        let entries = serde_yaml::from_value::<Option<BTreeMap<String, Value>>>(entries);
        for (key, value) in
            entries.map_err(|error| refusal(&error.to_string()))?.unwrap_or_default()
        {
            // etcd matches keys regardless of their case.
            let key = key.to_ascii_lowercase();
            if [CLIENT_TLS, PEER_TLS, DISCOVERY].contains(&&*key) {
                self.read_section(&key, value)?;
            } else if section == DISCOVERY && key == "client" {
                self.read_section(DISCOVERY, value)?;
            } else {
                self.read_key(section, &key, &value)?;
            }
        }
        Ok(())
    }

    /// Sets the flag for which `key` stands. A key that etcd ignores counts only if it restricts
    /// access, because its author relies on that.
    fn read_key(&mut self, section: &str, key: &str, value: &Value) -> Result<(), Failure> {
        let text = yaml_to_flag_value(value);
        if text.as_deref() == Some("") {
            return Ok(());
        }
        // `apply_merge` leaves the merge key of a mapping that has itself been merged.
        if key == "<<" {
            return Err(refusal("write out the mapping that has a `<<` and is itself merged"));
        }
        let name = match section {
            PEER_TLS => format!("peer-{key}"),
            DISCOVERY => format!("discovery-{}", key.trim_start_matches("discovery-")),
            _ => key.to_owned(),
        };
        let flag = Flag::named(&name.replace("peer-allowed-", "peer-cert-allowed-"));
        let is_read = is_read_by_etcd(section, key);
        let counts = |flag: &Flag| is_read || flag.handling == Handling::RestrictsAccess;
        let Some(flag) = flag.filter(counts) else {
            if is_read && section == CLIENT_TLS && key.starts_with("allowed-") {
                return Err(refusal(&format!("paxosd cannot enforce `{key}` for clients")));
            }
            let why = if is_read { "it stands for no flag" } else { "etcd ignores it too" };
            self.add_warning(format!("`{key}` of the file is ignored: {why}"));
            return Ok(());
        };
        let text = text.ok_or_else(|| refusal(&format!("`{key}` needs a value or a list")))?;
        if !is_read {
            self.add_warning(format!(
                "etcd ignores `{key}` in this place of the file, but paxosd obeys it"
            ));
        }
        if self.set(flag, &text)?.is_some_and(|before| before != text) {
            return Err(refusal(&format!("`{key}` has two values")));
        }
        Ok(())
    }
}

/// Returns whether etcd may read `key` in `section`. It ignores many flags there without a word.
fn is_read_by_etcd(section: &str, key: &str) -> bool {
    match section {
        CLIENT_TLS | PEER_TLS => TLS_KEYS.contains(&key),
        DISCOVERY => true,
        _ => {
            let is_for_tls = TLS_KEYS.contains(&key) || key.starts_with("peer-");
            !is_for_tls && !ACTION_FLAGS.contains(&key) && !FLAGS_WITHOUT_KEY.contains(&key)
        }
    }
}

fn refusal(why: &str) -> Failure {
    usage_error(format!("--config-file: {why}"))
}

/// Converts a YAML value to the text that the flag would have on the command line. Returns `None`
/// for a mapping or a tagged value.
fn yaml_to_flag_value(value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => String::new(),
        Value::Bool(flag) => flag.to_string(),
        // Helm writes a large integer as `8.589934592e+09`, which Rust prints without a fraction.
        Value::Number(number) if number.is_f64() => number.as_f64()?.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Sequence(items) => {
            items.iter().map(yaml_to_flag_value).collect::<Option<Vec<_>>>()?.join(",")
        }
        Value::Mapping(_) | Value::Tagged(_) => return None,
    })
}

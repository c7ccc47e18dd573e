//! Checks each setting on its own: whether the key is known, and whether its value is allowed.
//!
//! The check runs on the untyped YAML document, before serde builds the `Config`. serde would stop
//! at the first mistake, whereas this module reports all of them, each with what to write instead.

use serde_yaml::{Mapping, Value};

use super::error::{ConfigError, did_you_mean};
use super::lenient;
use super::locate::KeyPath;
use super::machines::{MachineConfig, ROLES};
use super::schema::{Kind, NodeConfig, SECTIONS, Settings, TOP_LEVEL, kind_of, section};
use super::source::SourceText;
use super::units::Unit;

/// The top-level keys of the two ways to list the nodes.
pub(super) const NODE_LIST_KEYS: [&str; 2] = ["nodes", "machines"];

/// Returns an error for each unknown setting in `document`, and for each value that is not allowed.
pub(super) fn check(document: &Value, source: &SourceText) -> Vec<ConfigError> {
    let mut shape = ShapeChecker { source, errors: Vec::new() };
    match document {
        Value::Mapping(top) => shape.check_top_level(top),
        Value::Null => shape.refuse(
            &KeyPath::default(),
            "the file is empty; write at least `nodes:` with the nodes of the cluster".to_owned(),
        ),
        Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Sequence(_)
        | Value::Tagged(_) => shape.refuse(
            &KeyPath::default(),
            format!(
                "{} is not a configuration; write settings such as `nodes:`",
                display_value(document)
            ),
        ),
    }
    shape.errors
}

/// Walks the YAML document, and collects an error for each invalid setting.
struct ShapeChecker<'a> {
    source: &'a SourceText,
    errors: Vec<ConfigError>,
}

impl ShapeChecker<'_> {
    fn refuse(&mut self, path: &KeyPath, message: String) {
        self.errors.push(self.source.error(path, message));
    }

    fn check_top_level(&mut self, top: &Mapping) {
        let root = KeyPath::default();
        for (key, value) in top {
            let Some(key) = self.key_name(&root, key) else { continue };
            let path = root.key(key);
            if key == "nodes" {
                self.check_nodes(&path, value);
            } else if key == "machines" {
                self.check_machines(&path, value);
            } else if let Some(known) = section(key) {
                self.check_settings(&path, value, known);
            } else if let Some(kind) = kind_of(TOP_LEVEL, key) {
                self.check_value(&path, value, kind);
            } else {
                self.refuse(&path, unknown_key_message(key, &top_level_keys()));
            }
        }
        match NODE_LIST_KEYS.map(|list| top.contains_key(list)) {
            [false, false] => {
                let message = "`nodes` is missing; list the nodes of the cluster".to_owned();
                self.refuse(&root, message);
            }
            [true, true] => {
                let message = "write `machines:` or `nodes:`, not both".to_owned();
                self.refuse(&root.key("machines"), message);
            }
            [true, false] | [false, true] => {}
        }
    }

    fn check_machines(&mut self, path: &KeyPath, value: &Value) {
        let Some(machines) = value.as_sequence().filter(|it| !it.is_empty()) else {
            return self.refuse(path, format!("list at least one machine, like {MACHINE_EXAMPLE}"));
        };
        for (position, machine) in machines.iter().enumerate() {
            if let Value::Mapping(fields) = machine {
                self.check_machine(&path.item(position), fields);
            } else {
                let problem = format!("{} is not a machine", display_value(machine));
                self.refuse(
                    &path.item(position),
                    format!("{problem}; write it like {MACHINE_EXAMPLE}"),
                );
            }
        }
    }

    fn check_machine(&mut self, path: &KeyPath, fields: &Mapping) {
        for (key, value) in fields {
            let Some(key) = self.key_name(path, key) else { continue };
            let path = path.key(key);
            let single = [MachineConfig::SETTINGS, MachineConfig::OPTIONAL];
            if let Some(kind) = single.into_iter().find_map(|known| kind_of(known, key)) {
                self.check_value(&path, value, kind);
            } else if let Some(kind) = kind_of(MachineConfig::PER_ROLE, key) {
                self.check_per_role_list(&path, value, kind);
            } else {
                let known =
                    [single.map(key_names).concat(), key_names(MachineConfig::PER_ROLE)].concat();
                self.refuse(&path, unknown_key_message(key, &known));
            }
        }
        let number = fields.get("number").filter(|_| !fields.contains_key("ids"));
        let number =
            number.and_then(|value| value.as_u64().or_else(|| value.as_str()?.trim().parse().ok()));
        if let Some(number) = number.filter(|number| *number > MachineConfig::NUMBER_MAX) {
            let max = MachineConfig::NUMBER_MAX;
            let message =
                format!("{number} is over {max}; add four free ids, like `ids: [5, 6, 7, 8]`");
            self.refuse(&path.key("number"), message);
        }
        for (key, kind) in MachineConfig::SETTINGS {
            let is_present =
                fields.contains_key(*key) || *key == "number" && fields.contains_key("ids");
            if !is_present {
                self.refuse(
                    path,
                    format!("`{key}` is missing; write {}", describe_valid_values(key, *kind)),
                );
            }
        }
    }

    /// Checks that `value` is a list with a valid item for each node of a machine.
    fn check_per_role_list(&mut self, path: &KeyPath, value: &Value, kind: Kind) {
        let Some(items) = value.as_sequence().filter(|items| items.len() == ROLES.len()) else {
            let message = "write a list of four values, for the proposer, acceptor, learner and \
                           client";
            return self.refuse(path, message.to_owned());
        };
        for (position, item) in items.iter().enumerate() {
            self.check_value(&path.item(position), item, kind);
        }
    }

    fn check_nodes(&mut self, path: &KeyPath, value: &Value) {
        let Value::Sequence(nodes) = value else {
            let message = format!(
                "{} is not a list of nodes; begin each node with `- `",
                display_value(value)
            );
            return self.refuse(path, message);
        };
        for (position, node) in nodes.iter().enumerate() {
            let path = path.item(position);
            let Value::Mapping(fields) = node else {
                self.refuse(
                    &path,
                    format!("{} is not a node; write it like {NODE_EXAMPLE}", display_value(node)),
                );
                continue;
            };
            self.check_settings(&path, node, NodeConfig::SETTINGS);
            for (key, kind) in NodeConfig::SETTINGS {
                if !fields.contains_key(*key) {
                    let message =
                        format!("`{key}` is missing; write {}", describe_valid_values(key, *kind));
                    self.refuse(&path, message);
                }
            }
        }
    }

    /// Checks that `value` contains only settings in `known`. An empty section is allowed and has
    /// the defaults.
    fn check_settings(&mut self, path: &KeyPath, value: &Value, known: Settings) {
        let settings = match value {
            Value::Mapping(settings) => settings,
            Value::Null => return,
            Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Sequence(_)
            | Value::Tagged(_) => {
                let list = key_names(known).join(", ");
                let message = format!(
                    "{} is not a section; write one or more of its settings: {list}",
                    display_value(value)
                );
                return self.refuse(path, message);
            }
        };
        for (key, value) in settings {
            let Some(key) = self.key_name(path, key) else { continue };
            let path = path.key(key);
            match kind_of(known, key) {
                Some(kind) => self.check_value(&path, value, kind),
                None => self.refuse(&path, unknown_key_message(key, &key_names(known))),
            }
        }
    }

    fn check_value(&mut self, path: &KeyPath, value: &Value, kind: Kind) {
        let key = path.last();
        let fits = match (kind, value) {
            (Kind::Number { .. }, Value::Number(number)) => match number.as_u64() {
                Some(number) => in_range(number, kind),
                None => Err(format!("{number} is not valid")),
            },
            (Kind::Number { .. }, Value::String(text)) => check_number(key, text, kind),
            (Kind::Texts, Value::Sequence(items)) if items.iter().all(Value::is_string) => Ok(()),
            (Kind::Flag | Kind::Word(_), Value::String(text)) if is_allowed(text, kind) => Ok(()),
            (Kind::Flag, Value::Bool(_))
            | (Kind::Texts, Value::String(_))
            // A number or a boolean is allowed where a string is expected. The typed second pass
            // reads it as a string.
            | (Kind::Text, Value::String(_) | Value::Number(_) | Value::Bool(_)) => Ok(()),
            (Kind::Number { .. } | Kind::Flag | Kind::Text | Kind::Texts | Kind::Word(_), _) => {
                Err(format!("{} is not valid", display_value(value)))
            }
        };
        if let Err(problem) = fits {
            self.refuse(path, format!("{problem}; write {}", describe_valid_values(key, kind)));
        }
    }

    /// Returns a mapping key as a string. Records an error and returns `None` if it is not a
    /// string.
    fn key_name<'k>(&mut self, path: &KeyPath, key: &'k Value) -> Option<&'k str> {
        if key.as_str().is_none() {
            self.refuse(
                path,
                format!("{} is not the name of a setting; write a word", display_value(key)),
            );
        }
        key.as_str()
    }
}

const MACHINE_EXAMPLE: &str = "`- {name: machine1, host: 10.0.0.1, number: 1}`";

const NODE_EXAMPLE: &str = "`- {name: proposer1, id: 1, role: proposer, host: proposer1, \
                            api_port: 3001, monitor_port: 8000}`";

/// Checks the value of an environment variable for the setting `key`. The error message says what
/// to write instead.
pub(super) fn check_text(key: &str, text: &str, kind: Kind) -> Result<(), String> {
    let fits = match kind {
        Kind::Number { .. } => check_number(key, text, kind),
        Kind::Flag | Kind::Word(_) if !is_allowed(text, kind) => {
            Err(format!("`{text}` is not valid"))
        }
        Kind::Flag | Kind::Word(_) | Kind::Text | Kind::Texts => Ok(()),
    };
    fits.map_err(|problem| format!("{problem}; write {}", describe_valid_values(key, kind)))
}

/// Whether `text` is a valid flag or one of the allowed words.
fn is_allowed(text: &str, kind: Kind) -> bool {
    match kind {
        Kind::Flag => lenient::parse_flag(text).is_some(),
        Kind::Word(words) => words.iter().any(|word| lenient::is_word(text, word)),
        Kind::Number { .. } | Kind::Text | Kind::Texts => false,
    }
}

fn check_number(key: &str, text: &str, kind: Kind) -> Result<(), String> {
    in_range(lenient::parse_number(text, Unit::of_setting(key))?, kind)
}

fn in_range(number: u64, kind: Kind) -> Result<(), String> {
    match kind {
        Kind::Number { min, .. } if number < min => Err(format!("{number} is below {min}")),
        Kind::Number { max, .. } if number > max => Err(format!("{number} is over {max}")),
        Kind::Number { .. } | Kind::Flag | Kind::Text | Kind::Texts | Kind::Word(_) => Ok(()),
    }
}

/// Describes the valid values of `key`, to follow "write" in an error message.
fn describe_valid_values(key: &str, kind: Kind) -> String {
    match kind {
        Kind::Number { min, max } => {
            let noun = match key {
                "id" => "an id",
                "port" | "api_port" | "peer_port" | "monitor_port" => "a port",
                _ => "a whole number",
            };
            let with_unit = Unit::of_setting(key).map(|unit| format!(", or {}", unit.example()));
            format!("{noun} from {min} to {max}{}", with_unit.unwrap_or_default())
        }
        Kind::Flag => "true or false".to_owned(),
        Kind::Word(words) => format!("one of {}", words.join(", ")),
        Kind::Text if ["host", "listen_address"].contains(&key) => {
            "a DNS name or an IP address".to_owned()
        }
        Kind::Text if key == "data_dir" => "a directory".to_owned(),
        Kind::Text if key.ends_with("_file") => "the path of a file".to_owned(),
        Kind::Text => "a name".to_owned(),
        Kind::Texts if key.ends_with("_urls") => {
            "a list, such as [http://10.0.0.1:2379]".to_owned()
        }
        Kind::Texts => "a list, such as [https://app.example.com]".to_owned(),
    }
}

/// Returns the error message for an unknown `key`. The message names the section that has such a
/// key, or else suggests one of the `known` keys.
pub(super) fn unknown_key_message(key: &str, known: &[&str]) -> String {
    let elsewhere: Vec<String> = SECTIONS
        .iter()
        .filter(|(_, known)| kind_of(known, key).is_some())
        .map(|(section, _)| format!("`{section}:`"))
        .collect();
    if elsewhere.is_empty() {
        format!("unknown key `{key}`{}", did_you_mean(key, known.iter().copied()))
    } else {
        format!("unknown key `{key}`; it belongs under {}", elsewhere.join(" or "))
    }
}

/// The names that are allowed at the top of the file.
pub(super) fn top_level_keys() -> Vec<&'static str> {
    let sections = SECTIONS.iter().map(|(name, _)| *name);
    TOP_LEVEL.iter().map(|(key, _)| *key).chain(NODE_LIST_KEYS).chain(sections).collect()
}

/// The names of the settings in `known`.
pub(super) fn key_names(known: Settings) -> Vec<&'static str> {
    known.iter().map(|(key, _)| *key).collect()
}

/// Formats a YAML value for an error message.
fn display_value(value: &Value) -> String {
    match value {
        Value::Null => "nothing".to_owned(),
        Value::Bool(flag) => format!("`{flag}`"),
        Value::Number(number) => format!("`{number}`"),
        Value::String(text) => format!("`{text}`"),
        Value::Sequence(_) => "a list".to_owned(),
        Value::Mapping(_) => "a mapping".to_owned(),
        Value::Tagged(tagged) => format!("the tag {}", tagged.tag),
    }
}

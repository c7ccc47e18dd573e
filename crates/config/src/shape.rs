//! Checks each setting on its own: whether the key is known, and whether its value is allowed.
//!
//! The check runs on the untyped YAML document, before serde builds the `Config`. serde would stop
//! at the first mistake, whereas this module reports all of them, each with what to write instead.

use serde_yaml::{Mapping, Value};

use super::error::{ConfigError, did_you_mean, is_abbreviation};
use super::lenient;
use super::locate::KeyPath;
use super::machines::{MachineConfig, ROLES};
use super::schema::{
    NodeConfig, SECTIONS, SettingKinds, TOP_LEVEL_SETTINGS, ValueKind, kind_of, section,
};
use super::source::SourceText;
use super::units::Unit;

/// The top-level keys of the two ways to list the nodes.
pub(super) const NODE_LIST_KEYS: [&str; 2] = ["nodes", "machines"];

/// Returns an error for each unknown setting in `document`, and for each value that is not allowed.
pub(super) fn check(document: &Value, source: &SourceText) -> Vec<ConfigError> {
    let mut shape = ShapeChecker { source, errors: Vec::new() };
    match document {
        Value::Mapping(top) => shape.check_top_level(top),
        Value::Null => shape.record_error(
            &KeyPath::default(),
            "the file is empty; write at least `nodes:` with the nodes of the cluster".to_owned(),
        ),
        Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Sequence(_)
        | Value::Tagged(_) => shape.record_error(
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
    /// The text of the configuration file, for the locations in error messages.
    source: &'a SourceText,
    errors: Vec<ConfigError>,
}

impl ShapeChecker<'_> {
    fn record_error(&mut self, path: &KeyPath, message: String) {
        self.errors.push(self.source.error(path, message));
    }

    /// Checks each key at the top of the file, and everything below it.
    fn check_top_level(&mut self, top: &Mapping) {
        let root = KeyPath::default();
        for (key, value) in top {
            let Some(key) = self.key_as_str_or_record_error(&root, key) else { continue };
            let path = root.key(key);
            if key == "nodes" {
                self.check_nodes(&path, value);
            } else if key == "machines" {
                self.check_machines(&path, value);
            } else if let Some(known) = section(key) {
                self.check_settings(&path, value, known);
            } else if let Some(kind) = kind_of(TOP_LEVEL_SETTINGS, key) {
                self.check_value(&path, value, kind);
            } else {
                self.record_error(&path, unknown_key_message(key, &top_level_keys()));
            }
        }
        match NODE_LIST_KEYS.map(|list| top.contains_key(list)) {
            [false, false] => {
                let message = "`nodes` is missing; list the nodes of the cluster".to_owned();
                self.record_error(&root, message);
            }
            [true, true] => {
                let message = "write `machines:` or `nodes:`, not both".to_owned();
                self.record_error(&root.key("machines"), message);
            }
            [true, false] | [false, true] => {}
        }
    }

    /// Checks that `value`, the top-level key `machines`, is a non-empty list of valid entries.
    fn check_machines(&mut self, path: &KeyPath, value: &Value) {
        let Some(machines) = value.as_sequence().filter(|it| !it.is_empty()) else {
            return self
                .record_error(path, format!("list at least one machine, like {MACHINE_EXAMPLE}"));
        };
        for (position, machine) in machines.iter().enumerate() {
            if let Value::Mapping(fields) = machine {
                self.check_machine(&path.item(position), fields);
            } else {
                let problem = format!("{} is not a machine", display_value(machine));
                self.record_error(
                    &path.item(position),
                    format!("{problem}; write it like {MACHINE_EXAMPLE}"),
                );
            }
        }
    }

    /// Checks the fields of one entry under `machines`.
    fn check_machine(&mut self, path: &KeyPath, fields: &Mapping) {
        for (key, value) in fields {
            let Some(key) = self.key_as_str_or_record_error(path, key) else { continue };
            let path = path.key(key);
            let single = [MachineConfig::REQUIRED_SETTINGS, MachineConfig::OPTIONAL_SETTINGS];
            if let Some(kind) = single.into_iter().find_map(|known| kind_of(known, key)) {
                self.check_value(&path, value, kind);
            } else if let Some(kind) = kind_of(MachineConfig::PER_ROLE_SETTINGS, key) {
                self.check_per_role_list(&path, value, kind);
            } else {
                let known =
                    [single.map(key_names).concat(), key_names(MachineConfig::PER_ROLE_SETTINGS)]
                        .concat();
                self.record_error(&path, unknown_key_message(key, &known));
            }
        }
        let number = fields.get("number").filter(|_| !fields.contains_key("ids"));
        let number =
            number.and_then(|value| value.as_u64().or_else(|| value.as_str()?.trim().parse().ok()));
        if let Some(number) = number.filter(|number| *number > MachineConfig::NUMBER_MAX) {
            let max = MachineConfig::NUMBER_MAX;
            let message =
                format!("{number} is over {max}; add four free ids, like `ids: [5, 6, 7, 8]`");
            self.record_error(&path.key("number"), message);
        }
        for (key, kind) in MachineConfig::REQUIRED_SETTINGS {
            let is_present =
                fields.contains_key(*key) || *key == "number" && fields.contains_key("ids");
            if !is_present {
                self.record_error(
                    path,
                    format!("`{key}` is missing; write {}", describe_valid_values(key, *kind)),
                );
            }
        }
    }

    /// Checks that `value` is a list with a valid item for each node of a machine.
    fn check_per_role_list(&mut self, path: &KeyPath, value: &Value, kind: ValueKind) {
        let Some(items) = value.as_sequence().filter(|items| items.len() == ROLES.len()) else {
            let message = "write a list of four values, for the proposer, acceptor, learner and \
                           client";
            return self.record_error(path, message.to_owned());
        };
        for (position, item) in items.iter().enumerate() {
            self.check_value(&path.item(position), item, kind);
        }
    }

    /// Checks that `value`, the top-level key `nodes`, is a list of valid node entries.
    fn check_nodes(&mut self, path: &KeyPath, value: &Value) {
        let Value::Sequence(nodes) = value else {
            let message = format!(
                "{} is not a list of nodes; begin each node with `- `",
                display_value(value)
            );
            return self.record_error(path, message);
        };
        for (position, node) in nodes.iter().enumerate() {
            let path = path.item(position);
            let Value::Mapping(fields) = node else {
                self.record_error(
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
                    self.record_error(&path, message);
                }
            }
        }
    }

    /// Checks that `value` contains only settings in `known`. An empty section is allowed and has
    /// the defaults.
    fn check_settings(&mut self, path: &KeyPath, value: &Value, known: SettingKinds) {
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
                return self.record_error(path, message);
            }
        };
        for (key, value) in settings {
            let Some(key) = self.key_as_str_or_record_error(path, key) else { continue };
            let path = path.key(key);
            match kind_of(known, key) {
                Some(kind) => self.check_value(&path, value, kind),
                None => self.record_error(&path, unknown_key_message(key, &key_names(known))),
            }
        }
    }

    /// Checks that `value` has the type and the range that `kind` allows for the setting at `path`.
    fn check_value(&mut self, path: &KeyPath, value: &Value, kind: ValueKind) {
        let key = path.last_key();
        let fits = match (kind, value) {
            (ValueKind::Number { .. }, Value::Number(number)) => match number.as_u64() {
                Some(number) => check_in_range(number, kind),
                None => Err(format!("{number} is not valid")),
            },
            (ValueKind::Number { .. }, Value::String(text)) => check_number(key, text, kind),
            (ValueKind::Texts, Value::Sequence(items)) if items.iter().all(Value::is_string) => {
                Ok(())
            }
            (ValueKind::Flag | ValueKind::Word(_), Value::String(text))
                if is_valid_flag_or_word(text, kind) =>
            {
                Ok(())
            }
            (ValueKind::Flag, Value::Bool(_))
            | (ValueKind::Texts, Value::String(_))
            // A number or a boolean is allowed where a string is expected. When serde later builds
            // the `Config`, it reads such a value as a string.
            | (ValueKind::Text, Value::String(_) | Value::Number(_) | Value::Bool(_)) => Ok(()),
            (
                ValueKind::Number { .. }
                | ValueKind::Flag
                | ValueKind::Text
                | ValueKind::Texts
                | ValueKind::Word(_),
                _,
            ) => {
                Err(format!("{} is not valid", display_value(value)))
            }
        };
        if let Err(problem) = fits {
            self.record_error(
                path,
                format!("{problem}; write {}", describe_valid_values(key, kind)),
            );
        }
    }

    /// Returns a mapping key as a string. Records an error and returns `None` if it is not a
    /// string.
    fn key_as_str_or_record_error<'k>(
        &mut self,
        path: &KeyPath,
        key: &'k Value,
    ) -> Option<&'k str> {
        if key.as_str().is_none() {
            self.record_error(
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
pub(super) fn check_variable_value(key: &str, text: &str, kind: ValueKind) -> Result<(), String> {
    let fits = match kind {
        ValueKind::Number { .. } => check_number(key, text, kind),
        ValueKind::Flag | ValueKind::Word(_) if !is_valid_flag_or_word(text, kind) => {
            Err(format!("`{text}` is not valid"))
        }
        ValueKind::Flag | ValueKind::Word(_) | ValueKind::Text | ValueKind::Texts => Ok(()),
    };
    fits.map_err(|problem| format!("{problem}; write {}", describe_valid_values(key, kind)))
}

/// Whether `text` is a valid flag or one of the allowed words.
fn is_valid_flag_or_word(text: &str, kind: ValueKind) -> bool {
    match kind {
        ValueKind::Flag => lenient::parse_flag(text).is_some(),
        ValueKind::Word(words) => words.iter().any(|word| lenient::is_word(text, word)),
        ValueKind::Number { .. } | ValueKind::Text | ValueKind::Texts => false,
    }
}

/// Parses `text` in the unit of the setting `key`, and checks that it is in the range of `kind`.
fn check_number(key: &str, text: &str, kind: ValueKind) -> Result<(), String> {
    check_in_range(lenient::parse_number(text, Unit::of_setting(key))?, kind)
}

fn check_in_range(number: u64, kind: ValueKind) -> Result<(), String> {
    match kind {
        ValueKind::Number { min, .. } if number < min => Err(format!("{number} is below {min}")),
        ValueKind::Number { max, .. } if number > max => Err(format!("{number} is over {max}")),
        ValueKind::Number { .. }
        | ValueKind::Flag
        | ValueKind::Text
        | ValueKind::Texts
        | ValueKind::Word(_) => Ok(()),
    }
}

/// Describes the valid values of the setting `key`. Error messages put the result after the word
/// "write".
fn describe_valid_values(key: &str, kind: ValueKind) -> String {
    match kind {
        ValueKind::Number { min, max } => {
            let noun = match key {
                "id" => "an id",
                "port" | "api_port" | "peer_port" | "monitor_port" => "a port",
                _ => "a whole number",
            };
            let with_unit = Unit::of_setting(key).map(|unit| format!(", or {}", unit.example()));
            format!("{noun} from {min} to {max}{}", with_unit.unwrap_or_default())
        }
        ValueKind::Flag => "true or false".to_owned(),
        ValueKind::Word(words) => format!("one of {}", words.join(", ")),
        ValueKind::Text if ["host", "listen_address"].contains(&key) => {
            "a DNS name or an IP address".to_owned()
        }
        ValueKind::Text if key == "data_dir" => "a directory".to_owned(),
        ValueKind::Text if key.ends_with("_file") => "the path of a file".to_owned(),
        ValueKind::Text => "a name".to_owned(),
        ValueKind::Texts if key.ends_with("_urls") => {
            "a list, such as [http://10.0.0.1:2379]".to_owned()
        }
        ValueKind::Texts => "a list, such as [https://app.example.com]".to_owned(),
    }
}

/// Returns the error message for an unknown `key`. The message names the section that has such a
/// key, or else suggests one of the `known` keys.
pub(super) fn unknown_key_message(key: &str, known: &[&str]) -> String {
    if let Some(sections) = sections_with(key) {
        return format!("unknown key `{key}`; it belongs under {sections}");
    }
    let mut all_keys = SECTIONS.iter().flat_map(|(_, settings)| key_names(settings));
    let misplaced = all_keys.find(|full| is_abbreviation(key, full) && !known.contains(full));
    match misplaced.and_then(|full| Some((full, sections_with(full)?))) {
        Some((full, sections)) => {
            format!("unknown key `{key}`; did you mean `{full}` under {sections}?")
        }
        None => format!("unknown key `{key}`{}", did_you_mean(key, known.iter().copied())),
    }
}

/// Lists the sections that have the setting `key`, for a message. Returns `None` if none has it.
fn sections_with(key: &str) -> Option<String> {
    let sections: Vec<String> = SECTIONS
        .iter()
        .filter(|(_, known)| kind_of(known, key).is_some())
        .map(|(section, _)| format!("`{section}:`"))
        .collect();
    (!sections.is_empty()).then(|| sections.join(" or "))
}

/// The names that are allowed at the top of the file.
pub(super) fn top_level_keys() -> Vec<&'static str> {
    let sections = SECTIONS.iter().map(|(name, _)| *name);
    TOP_LEVEL_SETTINGS.iter().map(|(key, _)| *key).chain(NODE_LIST_KEYS).chain(sections).collect()
}

/// The names of the settings in `known`.
pub(super) fn key_names(known: SettingKinds) -> Vec<&'static str> {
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

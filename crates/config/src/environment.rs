//! Applies environment variables such as `PAXOSD__SECTION__KEY` to the configuration.

use std::collections::BTreeMap;

use super::error::{ConfigError, Location, did_you_mean};
use super::locate::KeyPath;
use super::schema::{Config, SECTIONS, TOP_LEVEL_SETTINGS, ValueKind, kind_of, section};
use super::shape::{NODE_LIST_KEYS, check_variable_value, key_names, unknown_key_message};

/// Environment variables by name. They are passed around as a value, so that tests need not modify
/// the process's environment.
pub type Env = BTreeMap<String, String>;

/// Returns the environment variables of this process. Omits those whose name or value is not valid
/// Unicode, which paxosd never uses.
#[must_use]
pub fn environment() -> Env {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Returns the value of the variable `name`, trimmed, or `None` if it is unset or empty.
///
/// Trimming removes the carriage return that each value has if the variables come from a file saved
/// on Windows. An empty variable counts as unset, because Docker Compose passes unset variables as
/// empty ones.
#[must_use]
pub fn variable<'e>(env: &'e Env, name: &str) -> Option<&'e str> {
    env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// Names the node key that applies if the configuration has none. The Kubernetes manifests set it,
/// so that their generated key does not replace one that the operator has configured.
const DEFAULT_NODE_KEY_VARIABLE: &str = "PAXOSD_DEFAULT_NODE_KEY_FILE";

const VARIABLE_PREFIX: &str = "PAXOSD";
const VARIABLE_PART_SEPARATOR: &str = "__";

/// Applies the settings in `env` to `config`. Variables with an unknown setting or a wrong value
/// are ignored and added to `errors`.
pub(super) fn apply_variables(
    mut config: Config,
    env: &Env,
    errors: &mut Vec<ConfigError>,
) -> Config {
    let mut settings = config::Map::new();
    for name in env.keys() {
        let Some(key) = name
            .strip_prefix(VARIABLE_PREFIX)
            .and_then(|rest| rest.strip_prefix(VARIABLE_PART_SEPARATOR))
        else {
            continue;
        };
        let Some(value) = variable(env, name) else { continue };
        match check_variable(&key.to_lowercase(), value) {
            Ok(path) => {
                config.source.variables.insert(path, name.clone());
                settings.insert(name.clone(), value.to_owned());
            }
            Err(message) => errors.push(variable_error(name, message)),
        }
    }
    if settings.is_empty() {
        return config;
    }
    match merge_variables(&config, settings) {
        // `merge_variables` serializes and deserializes the configuration, which loses `machines`,
        // `seeds` and `source`. Copy them from the original.
        Ok(merged) => {
            let Config { machines, seeds, source, .. } = config;
            Config { machines, seeds, source, ..merged }
        }
        Err(error) => {
            errors.push(variable_error(
                &format!("{VARIABLE_PREFIX}{VARIABLE_PART_SEPARATOR}*"),
                error.to_string(),
            ));
            config
        }
    }
}

/// Sets `api.node_key_file` to the default from `env`, unless it is set.
pub(super) fn apply_default_node_key(config: &mut Config, env: &Env) {
    if let Some(file) = variable(env, DEFAULT_NODE_KEY_VARIABLE)
        && config.api.node_key_file.is_empty()
    {
        file.clone_into(&mut config.api.node_key_file);
        config.source.variables.insert(node_key_path(), DEFAULT_NODE_KEY_VARIABLE.to_owned());
    }
}

impl Config {
    /// Returns whether the node key is the default from the environment, and not a configured one.
    #[must_use]
    pub fn has_default_node_key(&self) -> bool {
        self.source
            .variables
            .get(&node_key_path())
            .is_some_and(|it| it == DEFAULT_NODE_KEY_VARIABLE)
    }
}

fn node_key_path() -> KeyPath {
    KeyPath::top("api").key("node_key_file")
}

/// Builds an error that points to the environment variable `name`.
fn variable_error(name: &str, message: String) -> ConfigError {
    ConfigError { place: Location::Variable(name.to_owned()), key: String::new(), message }
}

/// Returns `config` with the variables in `settings` applied, using the `config` crate.
fn merge_variables(
    config: &Config,
    settings: config::Map<String, String>,
) -> Result<Config, config::ConfigError> {
    // Keep values as text until their type is known. Otherwise the name 1.10 would become a number.
    let environment = config::Environment::with_prefix(VARIABLE_PREFIX)
        .separator(VARIABLE_PART_SEPARATOR)
        .try_parsing(false)
        .source(Some(settings));
    config::Config::builder()
        .add_source(config::Config::try_from(config)?)
        .add_source(environment)
        .build()?
        .try_deserialize()
}

/// Validates one variable, whose name without the prefix is `key` (`section__key` or a top-level
/// key). Returns the setting's path, or an error message if the setting is unknown or `value` is
/// not allowed.
fn check_variable(key: &str, value: &str) -> Result<KeyPath, String> {
    let Some((name, key)) = key.split_once(VARIABLE_PART_SEPARATOR) else {
        let kind = kind_of(TOP_LEVEL_SETTINGS, key).ok_or_else(|| not_top_level_message(key))?;
        check_variable_value(key, value, kind)?;
        return Ok(KeyPath::top(key));
    };
    if NODE_LIST_KEYS.contains(&name) {
        return Err(format!("{name} can only be set in the file; list them there"));
    }
    let Some(known) = section(name) else {
        let sections = SECTIONS.iter().map(|(known, _)| *known);
        return Err(format!("unknown section `{name}`{}", did_you_mean(name, sections)));
    };
    let kind: ValueKind =
        kind_of(known, key).ok_or_else(|| unknown_key_message(key, &key_names(known)))?;
    check_variable_value(key, value, kind)?;
    Ok(KeyPath::top(name).key(key))
}

/// Returns the error message for a variable that has no section, although `key` is not a top-level
/// setting.
fn not_top_level_message(key: &str) -> String {
    match section(key) {
        Some(known) => format!(
            "`{key}` is a section; write \
             {VARIABLE_PREFIX}{VARIABLE_PART_SEPARATOR}{}{VARIABLE_PART_SEPARATOR} followed by one \
             of {}",
            key.to_uppercase(),
            key_names(known).join(", ").to_uppercase()
        ),
        None if NODE_LIST_KEYS.contains(&key) => {
            format!("{key} can only be set in the file; list them there")
        }
        None => unknown_key_message(key, &key_names(TOP_LEVEL_SETTINGS)),
    }
}

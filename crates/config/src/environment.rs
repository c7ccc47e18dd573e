//! Applies environment variables such as `PAXOSD__SECTION__KEY` to the configuration.

use std::collections::BTreeMap;

use super::error::{ConfigError, Location, did_you_mean};
use super::locate::KeyPath;
use super::schema::{Config, Kind, SECTIONS, TOP, kind_of, section};
use super::shape::{LISTS, check_text, unknown, words};

/// Environment variables by name. They are passed as a value, so that tests need not change the
/// process's own.
pub type Env = BTreeMap<String, String>;

/// The variables of this process. Names and values that are not Unicode are left out, because
/// paxosd has none.
#[must_use]
pub fn environment() -> Env {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// The variable `name` without spaces around it. If Windows has saved a file of variables, each
/// value ends with a carriage return. An empty variable counts as unset, because Compose passes
/// unset variables as empty ones.
#[must_use]
pub fn variable<'e>(env: &'e Env, name: &str) -> Option<&'e str> {
    env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

const PREFIX: &str = "PAXOSD";
const SEPARATOR: &str = "__";

/// Applies the settings in `env` to `config`. Variables with an unknown setting or a wrong value
/// are ignored and added to `errors`.
pub(super) fn lay_over(mut config: Config, env: &Env, errors: &mut Vec<ConfigError>) -> Config {
    let mut settings = config::Map::new();
    for name in env.keys() {
        let Some(key) = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix(SEPARATOR))
        else {
            continue;
        };
        let Some(value) = variable(env, name) else { continue };
        match setting(&key.to_lowercase(), value) {
            Ok(path) => {
                config.source.variables.insert(path, name.clone());
                settings.insert(name.clone(), value.to_owned());
            }
            Err(message) => errors.push(refusal(name, message)),
        }
    }
    if settings.is_empty() {
        return config;
    }
    match layered(&config, settings) {
        // Keep the fields that the file does not contain.
        Ok(layered) => {
            let Config { machines, seeds, source, .. } = config;
            Config { machines, seeds, source, ..layered }
        }
        Err(error) => {
            errors.push(refusal(&format!("{PREFIX}{SEPARATOR}*"), error.to_string()));
            config
        }
    }
}

fn refusal(name: &str, message: String) -> ConfigError {
    ConfigError { place: Location::Variable(name.to_owned()), key: String::new(), message }
}

fn layered(
    config: &Config,
    settings: config::Map<String, String>,
) -> Result<Config, config::ConfigError> {
    // Keep values as text until their type is known. Otherwise the name 1.10 would become a number.
    let environment = config::Environment::with_prefix(PREFIX)
        .separator(SEPARATOR)
        .try_parsing(false)
        .source(Some(settings));
    config::Config::builder()
        .add_source(config::Config::try_from(config)?)
        .add_source(environment)
        .build()?
        .try_deserialize()
}

/// The path of the setting `key`, which is written as `section__key`. Returns an error message if
/// it is unknown or `value` is not allowed.
fn setting(key: &str, value: &str) -> Result<KeyPath, String> {
    let Some((name, key)) = key.split_once(SEPARATOR) else {
        let kind = kind_of(TOP, key).ok_or_else(|| not_at_the_top(key))?;
        check_text(key, value, kind)?;
        return Ok(KeyPath::top(key));
    };
    if LISTS.contains(&name) {
        return Err(format!("{name} can only be set in the file; list them there"));
    }
    let Some(known) = section(name) else {
        let sections = SECTIONS.iter().map(|(known, _)| *known);
        return Err(format!("unknown section `{name}`{}", did_you_mean(name, sections)));
    };
    let kind: Kind = kind_of(known, key).ok_or_else(|| unknown(key, &words(known)))?;
    check_text(key, value, kind)?;
    Ok(KeyPath::top(name).key(key))
}

/// The error message for a variable without a section whose `key` is not at the top of the file.
fn not_at_the_top(key: &str) -> String {
    match section(key) {
        Some(known) => format!(
            "`{key}` is a section; write {PREFIX}{SEPARATOR}{}{SEPARATOR} followed by one of {}",
            key.to_uppercase(),
            words(known).join(", ").to_uppercase()
        ),
        None if LISTS.contains(&key) => {
            format!("{key} can only be set in the file; list them there")
        }
        None => unknown(key, &words(TOP)),
    }
}

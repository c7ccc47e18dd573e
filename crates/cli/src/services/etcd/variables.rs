//! Writes the settings that `PAXOSD__` variables override into the generated configuration.
//!
//! Commands such as `paxosd why` read that file without the environment of the member. They must
//! still see the settings with which the member runs, such as the name of its cluster.

use std::path::absolute;

use paxosd_config::{Config, Env, variable};
use serde_yaml::Value;

use super::settings::ConfigDocument;

/// Returns the text of `config`, with the value of each setting that a variable in `env` overrides.
/// `config` must have been parsed with these variables, which has validated them.
pub(super) fn text_with_variables(config: &Config, env: &Env) -> String {
    let text = config.text();
    let mut document: ConfigDocument = serde_yaml::from_str(text).expect("it was parsed before");
    let effective = serde_yaml::to_value(config).expect("settings are texts and numbers");
    let names = env.keys().filter(|name| variable(env, name).is_some());
    for setting in names.filter_map(|name| name.strip_prefix("PAXOSD__")).map(str::to_lowercase) {
        match setting.split_once("__") {
            Some((section, key)) => {
                // Some defaults are not serialized. Such a value must still replace that of a flag.
                document.remove(section, key);
                let value = effective.get(section).and_then(|section| section.get(key));
                document.set(section, key, value.map(|value| with_absolute_path(key, value)));
            }
            // This variable selects a node, and does not describe the cluster.
            None if setting == "name" => {}
            None => {
                let value =
                    effective.get(&setting).map(|value| with_absolute_path(&setting, value));
                document.set_top_level(&setting, value);
            }
        }
    }
    let comments: String =
        text.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
    comments + &document.to_yaml()
}

/// Returns `value`, as an absolute path if the setting `key` names a file or a directory. Other
/// commands run in other working directories.
fn with_absolute_path(key: &str, value: &Value) -> Value {
    let path = value.as_str().filter(|_| key.ends_with("_file") || key.ends_with("_dir"));
    let path = path.and_then(|path| absolute(path).ok());
    path.map_or_else(|| value.clone(), |path| path.display().to_string().into())
}

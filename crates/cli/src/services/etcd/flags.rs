//! Reads etcd's flags from the command line, from `ETCD_*` variables, or from `--config-file`.

use std::collections::BTreeMap;
use std::path::{PathBuf, absolute};

use paxosd_config::{Env, Url, variable};

use super::bitnami::PASSWORD_VARIABLES;
use super::table::{Flag, Handling};
use super::usage_error;
use crate::output::exit::Failure;

/// The flags that select an action instead of a setting. They apply even with `--config-file`, and
/// cannot be set by an `ETCD_*` variable.
pub(super) const ACTION_FLAGS: [&str; 3] = ["version", "print-config", "check"];

/// The flags that were given, by name. A flag with an empty value is treated as absent.
#[derive(Debug, Default, Clone)]
pub(crate) struct Flags {
    /// The value of each flag, by the flag's name without dashes in front.
    pub(super) values: BTreeMap<&'static str, String>,
    /// Warnings about the translation. They are logged when the machine starts.
    pub(super) warnings: Vec<String>,
}

impl Flags {
    /// Reads the flags from the command line `words`, the environment and `--config-file`. Fails if
    /// a flag is unknown, or if paxosd refuses it.
    pub(crate) fn read(words: &[String], env: &Env) -> Result<Self, Failure> {
        let mut flags = Self::default();
        flags.read_command_line(words)?;
        if flags.is_on("version") {
            return Ok(flags);
        }
        flags.read_env_variables(env)?;
        if let Some(file) = flags.values.remove("config-file").filter(|it| !it.is_empty()) {
            flags.replace_by_config_file(&file)?;
        }
        for Flag { name, no_op_value: neutral, handling, .. } in Flag::all() {
            match flags.text(name).filter(|value| *value != neutral).map(|_| handling) {
                Some(Handling::Ignored(why)) => {
                    flags.add_warning(format!("--{name} is ignored: {why}"));
                }
                Some(Handling::Refused(remedy)) => {
                    return Err(usage_error(format!("paxosd does not take --{name}")).hint(remedy));
                }
                Some(Handling::Translated | Handling::RestrictsAccess) | None => {}
            }
        }
        Ok(flags)
    }

    /// Returns the value of the flag `name`, or `None` if it is absent or empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Overrides a flag with a value that was derived from other flags.
    pub(super) fn override_value(&mut self, name: &'static str, value: String) {
        self.values.insert(name, value);
    }

    /// Returns whether the boolean flag `name` is set to `true`.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// Whether the flags ask only for a report, so that no file may change.
    pub(super) fn only_inspects(&self) -> bool {
        self.is_on("print-config") || self.is_on("check")
    }

    /// Whether `--initial-cluster-state` is `existing`. Unlike the member list, this flag applies
    /// at every start.
    pub(super) fn joins_existing_cluster(&self) -> Result<bool, Failure> {
        match self.text("initial-cluster-state") {
            Some("new") | None => Ok(false),
            Some("existing") => Ok(true),
            Some(_) => Err(self.invalid_value_failure("initial-cluster-state", "new or existing")),
        }
    }

    /// Returns the URL at which the other members reach this member, if a flag gives it.
    pub(super) fn advertised_peer_url(&self) -> Result<Option<Url>, Failure> {
        Ok(self.urls("initial-advertise-peer-urls")?.into_iter().max_by_key(Url::rank))
    }

    /// Splits the value of the flag `name` at commas, and drops empty items.
    pub(super) fn comma_separated_values(&self, name: &str) -> Vec<&str> {
        let items = self.text(name).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// Parses the value of the flag `name` as a comma-separated list of URLs.
    pub(super) fn urls(&self, name: &str) -> Result<Vec<Url>, Failure> {
        let urls: Result<_, String> =
            self.comma_separated_values(name).into_iter().map(str::parse).collect();
        urls.map_err(|why| usage_error(format!("--{name}: {why}")))
    }

    /// Parses the value of the flag `name` as an integer. Returns `None` if the flag is not set.
    pub(super) fn number<T: TryFrom<i128>>(&self, name: &str) -> Result<Option<T>, Failure> {
        let invalid = || self.invalid_value_failure(name, "a whole number");
        let number = |text| T::try_from(parse_go_integer(text)?).ok();
        self.text(name).map(|text| number(text).ok_or_else(invalid)).transpose()
    }

    /// Returns the value of the flag `name` as an absolute path.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(|path| absolute(path).unwrap_or_else(|_| path.into()))
    }

    /// Returns the error for an invalid value of the flag `name`. `wanted` describes the valid
    /// values.
    pub(super) fn invalid_value_failure(&self, name: &str, wanted: &str) -> Failure {
        let value = self.text(name).unwrap_or_default();
        usage_error(format!("--{name}: `{value}` is not valid; write {wanted}"))
    }

    pub(super) fn add_warning(&mut self, text: impl Into<String>) {
        self.warnings.push(text.into());
    }

    /// Parses the command line as Go's `flag` package does: a flag has one dash or two, and a
    /// boolean flag takes a value only after `=`.
    fn read_command_line(&mut self, words: &[String]) -> Result<(), Failure> {
        let mut words = words.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let (name, value) =
                word.split_once('=').map_or((word, None), |pair| (pair.0, Some(pair.1)));
            let flag = name.strip_prefix("--").or(name.strip_prefix('-')).and_then(Flag::named);
            let flag = flag.ok_or_else(|| {
                usage_error(format!("`{name}` is not a flag of etcd")).hint(
                    if name.starts_with('-') {
                        "docs/operate/etcd-flags.md lists the flags"
                    } else {
                        "a switch takes its value after `=`, as in --client-cert-auth=true"
                    },
                )
            })?;
            // If an empty shell variable left this flag without a value, do not consume the next
            // flag as its value.
            let next = || words.next().filter(|word| !word.starts_with("--"));
            let value = value.or(flag.is_boolean.then_some("true")).or_else(next);
            self.set(flag, value.ok_or_else(|| usage_error(format!("{name} needs a value")))?)?;
        }
        Ok(())
    }

    fn read_env_variables(&mut self, env: &Env) -> Result<(), Failure> {
        for key in env.keys().filter(|key| !PASSWORD_VARIABLES.contains(&key.as_str())) {
            let Some((name, value)) = key.strip_prefix("ETCD_").zip(variable(env, key)) else {
                continue;
            };
            let flag = Flag::named(&name.to_ascii_lowercase().replace('_', "-"));
            let Some(flag) = flag.filter(|flag| !ACTION_FLAGS.contains(&flag.name)) else {
                self.add_warning(format!("{key} is ignored: it stands for no flag of etcd"));
                continue;
            };
            if self.set(flag, value)?.is_some_and(|given| Some(&*given) != self.text(flag.name)) {
                return Err(
                    usage_error(format!("{key} contradicts --{}", flag.name)).hint("remove one")
                );
            }
        }
        Ok(())
    }

    /// Sets `flag`, and returns its previous value. A boolean is normalised to `true` or `false`.
    pub(super) fn set(&mut self, flag: Flag, value: &str) -> Result<Option<String>, Failure> {
        let value = match &*value.to_ascii_lowercase() {
            _ if !flag.is_boolean => value,
            "true" | "t" | "1" | "yes" | "on" => "true",
            "false" | "f" | "0" | "no" | "off" => "false",
            _ => {
                return Err(usage_error(format!(
                    "--{}: write true or false, not `{value}`",
                    flag.name
                )));
            }
        };
        Ok(self.values.insert(flag.name, value.to_owned()))
    }
}

/// Parses an integer as Go's flags do: it may have underscores, and a prefix for its base.
fn parse_go_integer(text: &str) -> Option<i128> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    bases.into_iter().find_map(|(prefix, radix)| {
        let digits = digits.strip_prefix(prefix).filter(|rest| !rest.is_empty())?;
        Some(i128::from_str_radix(&format!("{sign}{digits}"), radix).ok())
    })?
}

//! Edits the machines in the text of a configuration file, and preserves all other text. Each
//! machine must be written in one line, as `paxosd init` writes it.

use paxosd_config::{Config, MachineConfig};
use paxosd_core::types::machines::Machine;
use serde::{Deserialize, Serialize};

/// The lines of a configuration file, each with its line ending.
#[derive(Debug)]
pub(super) struct ConfigLines(Vec<String>);

/// The line of a machine as the user had it, with its comment and the settings that the cluster's
/// table does not store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedLine {
    text: String,
    /// The line above it, which may be a comment about the machine.
    previous: String,
}

impl ConfigLines {
    pub(super) fn of(config: &Config) -> Self {
        let mut lines: Vec<String> =
            config.text().split_inclusive('\n').map(str::to_owned).collect();
        if let Some(last) = lines.last_mut().filter(|last| !last.ends_with('\n')) {
            last.push('\n');
        }
        Self(lines)
    }

    pub(super) fn text(&self) -> String {
        self.0.concat()
    }

    /// Returns the line of the machine `number`, so that `add` can put it back later.
    pub(super) fn save(&self, number: u64) -> Option<SavedLine> {
        let position = self.position_of(number)?;
        let previous = self.0.get(position.checked_sub(1)?)?.clone();
        Some(SavedLine { text: self.0.get(position)?.clone(), previous })
    }

    /// Adds a line for `machine`. A `saved` line returns to its old place, and any other line
    /// follows the machines with lower numbers. Returns `None` if no machine is written in one
    /// line.
    pub(super) fn add(&mut self, machine: &Machine, saved: Option<&SavedLine>) -> Option<()> {
        let first = self.0.iter().position(|line| number_in(line).is_some())?;
        let last = self.0.iter().rposition(|line| number_in(line).is_some())?;
        let saved_place = saved.and_then(|saved| {
            (first.saturating_sub(1)..=last)
                .find(|&position| self.0.get(position) == Some(&saved.previous))
        });
        let is_lower = |line: &String| number_in(line).is_some_and(|other| other < machine.number);
        let above = saved_place.or_else(|| self.0.iter().rposition(is_lower));
        let neighbour = self.0.get(first)?;
        let indent = neighbour.split_once('-')?.0;
        let line = if let Some(saved) = saved {
            updated_line(&format!("{indent}{}", saved.text.trim_start()), machine)?
        } else {
            let ending = if neighbour.ends_with("\r\n") { "\r\n" } else { "\n" };
            format!("{indent}- {{{}}}{ending}", table_fields(machine))
        };
        self.0.insert(above.map_or(first, |position| position + 1), line);
        Some(())
    }

    /// Rewrites the line of `machine`. Returns `None` if it has no line of its own.
    pub(super) fn update(&mut self, machine: &Machine) -> Option<()> {
        let position = self.position_of(machine.number)?;
        let line = self.0.get_mut(position)?;
        *line = updated_line(line, machine)?;
        Some(())
    }

    /// Deletes the line of the machine `number`. Returns `None` if it has no line of its own.
    pub(super) fn delete(&mut self, number: u64) -> Option<()> {
        let position = self.position_of(number)?;
        self.0.remove(position);
        Some(())
    }

    /// Deletes the comment which says that the file's new machines replace the machine `number`.
    pub(super) fn delete_replaced_comment(&mut self, number: u64) {
        let comment = format!("{}{number}", Config::REPLACED);
        self.0.retain(|line| line.trim() != comment);
    }

    fn position_of(&self, number: u64) -> Option<usize> {
        self.0.iter().position(|line| number_in(line) == Some(number))
    }
}

/// The machine that `line` lists, if it lists one.
pub(crate) fn parse_machine_line(line: &str) -> Option<MachineConfig> {
    serde_yaml::from_str::<Vec<MachineConfig>>(line).ok()?.pop()
}

/// Quotes `text` for YAML. Every JSON string is a valid YAML string.
pub(crate) fn yaml_quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn number_in(line: &str) -> Option<u64> {
    parse_machine_line(line).as_ref().map(MachineConfig::number)
}

/// Returns `line` with the fields of `machine`. Its comment and its URLs stay, because the table
/// has neither.
fn updated_line(line: &str, machine: &Machine) -> Option<String> {
    let old = parse_machine_line(line)?;
    if old.line().as_ref() == Some(machine) {
        return Some(line.to_owned());
    }
    let (before, rest) = line.split_once('{')?;
    let (_, after) = rest.split_once('}')?;
    let url_lists = [
        ("client_urls", old.client_urls),
        ("listen_urls", old.listen_urls),
        ("peer_listen_urls", old.peer_listen_urls),
        ("monitor_listen_urls", old.monitor_listen_urls),
    ];
    let urls = url_lists.into_iter().filter(|(_, urls)| !urls.is_empty());
    let urls = urls.map(|(key, urls)| format!("{key}: {}", serde_json::Value::from(urls)));
    let fields: Vec<String> = std::iter::once(table_fields(machine)).chain(urls).collect();
    Some(format!("{before}{{{}}}{after}", fields.join(", ")))
}

/// Returns the YAML fields that describe `machine`, without those that have their default values.
fn table_fields(machine: &Machine) -> String {
    let Machine { number, name, member_name, address, caller_port, monitor_port, .. } = machine;
    // A name that the user has chosen, such as `1` or `null`, may need quotes.
    let name = if name.starts_with("machine") { name.clone() } else { yaml_quoted(name) };
    let required = format!("name: {name}, host: {}, number: {number}", yaml_quoted(&address.host));
    let default_peer_port = parse_machine_line(&format!("- {{{required}}}"))
        .and_then(|defaults| defaults.open_peer_port());
    let peer_port = Some(address.port).filter(|port| Some(*port) != default_peer_port);
    let optional = [
        MachineConfig::ids_for(machine).map(|ids| format!("ids: {ids:?}")),
        caller_port.map(|port| format!("port: {port}")),
        peer_port.map(|port| format!("peer_port: {port}")),
        monitor_port.map(|port| format!("monitor_port: {port}")),
        member_name.as_ref().map(|name| format!("member_name: {}", yaml_quoted(name))),
    ];
    std::iter::once(required).chain(optional.into_iter().flatten()).collect::<Vec<_>>().join(", ")
}

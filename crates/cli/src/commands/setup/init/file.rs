//! The text of the configuration that `paxosd init` writes, and its later edits.

use paxosd_config::{Config, Env, MachineConfig, Url};
use paxosd_core::types::machines::Machine;

use super::numbers::NodeIdAllocator;
use crate::output::exit::{Exit, Failure};
use crate::services::files::INSTALLED_CONFIG_DIR;
use crate::services::init_dir::lines::{parse_machine_line, yaml_quoted};

/// The configuration of a new cluster, with TLS and tokens.
pub(super) fn new_cluster_config(
    file: &str,
    cluster: &str,
    hosts: &[String],
) -> Result<Config, Failure> {
    let text = format!(
        "# A paxosd cluster. Every machine has the same copy of this file.

data_dir: /var/lib/paxosd

cluster:
  name: {}

api:
  tokens_file: {INSTALLED_CONFIG_DIR}/tokens.yaml
  users: true

tls:
  mode: required
  ca_file: {INSTALLED_CONFIG_DIR}/ca.crt
  certificate_file: {INSTALLED_CONFIG_DIR}/{{machine}}.crt
  key_file: {INSTALLED_CONFIG_DIR}/{{machine}}.key

# All machines must run when the cluster starts for the first time. Later, a majority is enough.
machines:
{}",
        yaml_quoted(cluster),
        new_machine_lines("  ", 1, NodeIdAllocator::default(), hosts)?
    );
    Ok(Config::parse(file.to_owned(), text, &Env::new())?)
}

/// Returns `old` with a new machine for each of `hosts`, numbered from `first`, and without the
/// machine `removed`. The rest of the text is preserved.
pub(super) fn with_new_hosts(
    file: &str,
    old: &Config,
    first: u64,
    hosts: &[String],
    removed: Option<&str>,
) -> Result<Config, Failure> {
    let lines = |indent: &str| new_machine_lines(indent, first, NodeIdAllocator::of(old), hosts);
    let text = text_with_machine_lines(file, old, lines, removed)?;
    Config::parse(file.to_owned(), text, &Env::new()).map_err(Failure::from).map_err(|failure| {
        // Two machines with different ports may share a host, so only a failure shows a conflict.
        // That failure names a line of the file, although the mistake is in the arguments.
        let has_new_host = |machine: &&MachineConfig| {
            Some(&*machine.name) != removed
                && hosts.iter().any(|host| host.eq_ignore_ascii_case(&machine.host))
        };
        let Some(MachineConfig { name, host, .. }) = old.machines.iter().find(has_new_host) else {
            return failure;
        };
        Failure::new(failure.exit, format!("{name} already has the host {host}"))
            .hint("give the host of the new machine; `paxosd members` shows the existing machines")
    })
}

/// Like `with_new_hosts`, but with the numbers and ids that the running cluster has assigned to the
/// `added` machines.
pub(super) fn with_machines_added_by_cluster(
    file: &str,
    old: &Config,
    added: &[Machine],
    removed: Option<&str>,
) -> Result<Config, Failure> {
    let lines = |indent: &str| {
        Ok(added
            .iter()
            .map(|machine| {
                machine_line(
                    indent,
                    machine.number,
                    &machine.address.host,
                    MachineConfig::ids_for(machine),
                )
            })
            .collect())
    };
    let text = text_with_machine_lines(file, old, lines, removed)?;
    Ok(Config::parse(file.to_owned(), text, &Env::new())?)
}

/// Returns `old` edited for a restored cluster. Its machines move to `hosts`, in order, and the
/// cluster is renamed to `name` if that is given.
pub(super) fn config_for_restore(
    file: &str,
    old: &Config,
    hosts: &[String],
    name: Option<&str>,
) -> Result<Config, Failure> {
    let mut text = String::new();
    let mut section = "";
    for line in old.text().lines().filter(|line| !line.starts_with(Config::REPLACED)) {
        section = if line.starts_with(char::is_alphabetic) { line } else { section };
        let position = parse_machine_line(line)
            .and_then(|listed| old.machines.iter().position(|machine| machine.name == listed.name));
        let new = match position.and_then(|index| hosts.get(index).zip(old.machines.get(index))) {
            Some((host, machine)) if *host == machine.host => None,
            Some((host, machine)) => line_with_new_host(line, machine, host),
            None => name
                .filter(|_| section.starts_with("cluster:"))
                .and_then(|name| line_with_new_value(line, "name:", name)),
        };
        text.extend([new.as_deref().unwrap_or(line), "\n"]);
    }
    let new = Config::parse(file.to_owned(), text, &Env::new())?;
    let has_hosts = new.machines.iter().zip(hosts).all(|(machine, host)| machine.host == *host);
    if !has_hosts || name.is_some_and(|name| name != new.cluster.name) {
        return Err(Failure::new(Exit::Refused, format!("cannot edit {file}"))
            .hint("it needs `cluster.name`, and each machine in one line"));
    }
    Ok(new)
}

/// Returns the `line` of `machine` with a new `host`. Its URLs are rewritten too, or they would
/// lead to the old host.
fn line_with_new_host(line: &str, machine: &MachineConfig, host: &str) -> Option<String> {
    let MachineConfig { client_urls, listen_urls, peer_listen_urls, monitor_listen_urls, .. } =
        machine;
    let mut line = line_with_new_value(line, "host:", host)?;
    for text in
        [client_urls, listen_urls, peer_listen_urls, monitor_listen_urls].into_iter().flatten()
    {
        let url: Url = text.parse().ok()?;
        let is_local = url.is_wildcard() || ["localhost", "127.0.0.1", "::1"].contains(&&*url.host);
        if url.host == machine.host || !is_local {
            line = line.replace(text, &Url { host: host.to_owned(), ..url }.to_string());
        }
    }
    Some(line)
}

/// Returns `line` with the value of `key` replaced by `value`, or `None` if the line has no such
/// key.
fn line_with_new_value(line: &str, key: &str, value: &str) -> Option<String> {
    let (before, rest) = line.split_once(key)?;
    let after = rest
        .find([',', '}'])
        .into_iter()
        .chain(rest.find(" #"))
        .min()
        .and_then(|end| rest.get(end..));
    Some(format!("{before}{key} {}{}", yaml_quoted(value), after.unwrap_or_default()))
}

/// Returns the text of `old` with new lines after its last machine, and without the line of the
/// machine `removed`. `lines` builds the new lines for a given indentation.
fn text_with_machine_lines(
    file: &str,
    old: &Config,
    lines: impl Fn(&str) -> Result<String, Failure>,
    removed: Option<&str>,
) -> Result<String, Failure> {
    let unusual = || {
        Failure::new(Exit::Refused, format!("{file} does not list each machine in one line"))
            .hint("write each like `- {name: machine1, host: 10.0.0.1, number: 1}`")
    };
    let mut text: Vec<String> = old.text().lines().map(|line| format!("{line}\n")).collect();
    let line_of = |name: &str| {
        let lists_machine =
            |line: &String| parse_machine_line(line).is_some_and(|machine| machine.name == name);
        text.iter().position(lists_machine).ok_or_else(unusual)
    };
    let last = line_of(&old.machines.last().ok_or_else(unusual)?.name)?;
    let ports = super::ports::inherited_port_fields(old, removed);
    let removed = removed.map(line_of).transpose()?;
    let indent = text.get(last).and_then(|line| line.split_once('-')).unwrap_or_default().0;
    let added = lines(indent)?.replace("}\n", &format!("{ports}}}\n"));
    text.insert(last + 1, added);
    if let Some(removed) = removed {
        text.remove(removed);
    }
    Ok(text.concat())
}

/// Returns a line for each of `hosts`, with machine numbers from `first` on.
fn new_machine_lines(
    indent: &str,
    first: u64,
    mut ids: NodeIdAllocator,
    hosts: &[String],
) -> Result<String, Failure> {
    let mut lines = Vec::new();
    for (number, host) in (first..).zip(hosts) {
        if hosts.iter().filter(|other| other.eq_ignore_ascii_case(host)).count() > 1 {
            return Err(Failure::new(Exit::Usage, format!("the host {host} comes twice"))
                .hint("each machine needs a host of its own; `paxosd dev` runs a local cluster"));
        }
        lines.push(machine_line(indent, number, host, ids.allocate_for_machine(number)?));
    }
    Ok(lines.concat())
}

fn machine_line(indent: &str, number: u64, host: &str, ids: Option<[u64; 4]>) -> String {
    let host = yaml_quoted(host);
    let ids = ids.map_or_default(|ids| format!(", ids: {ids:?}"));
    format!("{indent}- {{name: machine{number}, host: {host}, number: {number}{ids}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn an_edit_changes_only_the_lines_of_machines() {
        let text = new_cluster_config("c", "paxos", &hosts("a ::1 c")).unwrap().text().to_owned();
        let text = text.replace("1}\n", "1}  # rack 7\n") + "log:\n  level: warn";
        let old = Config::parse("c".to_owned(), text.clone(), &Env::new()).unwrap();
        let new = with_new_hosts("c", &old, 4, &hosts("d"), Some("machine3")).unwrap();
        let expected = text.replace("3, host: \"c\", number: 3", "4, host: \"d\", number: 4");
        assert_eq!(new.text(), expected + "\n");
    }

    #[test]
    fn the_host_of_a_remaining_machine_is_refused_by_the_name_of_that_machine() {
        let old = new_cluster_config("c", "paxos", &hosts("a b c")).unwrap();
        for removed in [None, Some("machine1")] {
            let failure = with_new_hosts("c", &old, 4, &hosts("d B"), removed).unwrap_err();
            assert_eq!(failure.message, "machine2 already has the host b");
        }
        with_new_hosts("c", &old, 4, &hosts("b"), Some("machine2")).unwrap();
    }

    #[test]
    fn wrong_hosts_and_unusual_files_are_refused() {
        for (line, error) in [("a b A", "comes twice"), ("a:1 b}", "not a valid host")] {
            assert!(
                new_cluster_config("c", "paxos", &hosts(line)).unwrap_err().message.contains(error)
            );
        }
        let text = "machines:\n- name: m\n  host: a\n  number: 1\n".to_owned();
        let old = Config::parse("c".to_owned(), text, &Env::new()).unwrap();
        // The form of the file is the cause, even if the new host is that of a listed machine.
        for host in ["b", "a"] {
            let failure = with_new_hosts("c", &old, 2, &hosts(host), None).unwrap_err();
            assert!(failure.message.contains("one line"), "{}", failure.message);
        }
    }
}

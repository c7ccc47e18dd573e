//! The commands of the manual that differ between machines and single nodes.

use std::fs;
use std::path::Path;

use super::JOURNAL_BYTES;
use super::hosts::{ADMIN, Hosts};

/// The ten nodes: each role, how many have it, and their port.
const TEN: [(&str, u16, u16); 4] =
    [("proposer", 3, 3001), ("acceptor", 3, 4001), ("learner", 2, 5001), ("client", 2, 6001)];

const SECURED: &str = "data_dir: /var/lib/paxosd
api: {tokens_file: /etc/paxosd/tokens.yaml, users: true}
tls:
  mode: required
  ca_file: /etc/paxosd/ca.crt
  certificate_file: /etc/paxosd/{name}.crt
  key_file: /etc/paxosd/{name}.key
";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Machines,
    TenNodes,
}

impl Layout {
    /// Installs and starts a new cluster.
    pub(super) fn install(self, hosts: &mut Hosts) {
        let desk = hosts.desk.clone();
        if self == Self::Machines {
            let printed = desk.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
            desk.set_file(&(desk.file() + &small_files()));
            for name in carry_out(hosts, &printed) {
                hosts.deliver(&name);
                hosts.start(&name);
            }
            return;
        }
        fs::create_dir_all(desk.path(ADMIN)).unwrap();
        let numbered = |&(role, count, _)| (1..=count).map(move |it| format!("{role}{it}"));
        let names: Vec<String> = TEN.iter().flat_map(numbered).collect();
        let line = |(id, name): (u8, &String)| node_line(name, id, &format!("127.0.0.{}", 10 + id));
        let lines: String = (1..).zip(&names).map(line).collect();
        desk.set_file(&format!("{SECURED}{}nodes:\n{lines}", small_files()));
        let rights = "--may read,write,administer";
        let token = desk.ok(&format!("token admin {rights} --file {ADMIN}/tokens.yaml"));
        fs::write(desk.path(ADMIN).join("token"), token).unwrap();
        desk.ok(&format!("certs {ADMIN}/nodes"));
        for name in &names {
            set_up_node(hosts, name);
            hosts.start(name);
        }
    }

    /// Lists a new host of this `kind` at `address`, perhaps in place of `old`, and gives it its
    /// files. Returns its name. It does not run yet, and the others lack the new configuration.
    pub(super) fn prepare(
        self,
        hosts: &mut Hosts,
        (kind, address): (&str, &str),
        old: Option<&str>,
    ) -> String {
        let desk = hosts.desk.clone();
        if self == Self::Machines {
            let how = old.map_or_else(|| "--add".to_owned(), |old| format!("--replace {old}"));
            let printed = desk.ok(&format!("init {address} {how}"));
            let for_new = printed.split("Then copy").next().unwrap();
            return carry_out(hosts, for_new).remove(0);
        }
        let id = 11 + u8::try_from(fs::read_dir(hosts.dir("")).unwrap().count()).unwrap();
        let name = format!("{kind}{id}");
        desk.set_file(&(without(&desk.file(), old) + &node_line(&name, id, address)));
        desk.ok(&format!("certs {ADMIN}/nodes --node {name}"));
        set_up_node(hosts, &name);
        name
    }

    /// Runs `paxosd certs` with these `options`, and installs the files. Returns what it printed.
    pub(super) fn certify(self, hosts: &mut Hosts, options: &str) -> Result<String, String> {
        if self == Self::Machines {
            let printed = hosts.desk.run(&format!("certs paxosd-cluster{options}"))?;
            carry_out(hosts, &printed);
            return Ok(printed);
        }
        let printed = hosts.desk.run(&format!("certs {ADMIN}/nodes{options}"))?;
        for name in hosts.desk.listed().keys() {
            install_certificate(hosts, name);
        }
        Ok(printed)
    }
}

/// Does what `paxosd init` or `paxosd certs` has `printed`. Returns the machines to start.
pub(super) fn carry_out(hosts: &mut Hosts, printed: &str) -> Vec<String> {
    let listed = hosts.desk.listed();
    let (mut targets, mut source, mut to_start) = (Vec::new(), Path::new(""), Vec::new());
    for line in printed.lines() {
        let words: Vec<&str> = line.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            ["Copy", what, ..] | ["Then", "copy", what, ..] => {
                source = Path::new(what).parent().unwrap();
                let is_named = |(_, address): &(_, &String)| words.contains(&address.as_str());
                targets = listed.iter().filter(is_named).map(|(name, _)| name).collect();
            }
            ["sudo", "install", _, _, _, _, "-t", "/etc/paxosd", ref files @ ..] => {
                for name in &targets {
                    install_all(hosts, name, &hosts.desk.path("").join(source), files);
                }
            }
            ["sudo", "systemctl", "enable", "--now", service] => {
                let name = service.strip_prefix("paxosd@").unwrap();
                hosts.place(name);
                to_start.push(name.to_owned());
            }
            _ => assert!(!line.contains("sudo"), "an unknown command: {line}"),
        }
    }
    to_start
}

fn install_all(hosts: &Hosts, name: &str, source: &Path, patterns: &[&str]) {
    fs::create_dir_all(hosts.dir(name)).unwrap();
    for pattern in patterns {
        let Some(folder) = pattern.strip_suffix("/*") else {
            hosts.install(name, &source.join(pattern));
            continue;
        };
        for file in fs::read_dir(source.join(folder)).unwrap() {
            hosts.install(name, &file.unwrap().path());
        }
    }
}

/// `file` without the line of the machine or node `name`.
pub(super) fn without(file: &str, name: Option<&str>) -> String {
    let stays = |line: &&str| name.is_none_or(|name| !line.contains(&format!("name: {name},")));
    file.split_inclusive('\n').filter(stays).collect()
}

/// The port at which the others call the machine or node `name`.
pub(super) fn peer_port(name: &str) -> u16 {
    TEN.iter().find(|(role, ..)| name.starts_with(role)).map_or(7001, |(.., port)| *port)
}

fn node_line(name: &str, id: u8, host: &str) -> String {
    let (role, port) = (name.trim_end_matches(char::is_numeric), peer_port(name));
    let ports = format!("api_port: {port}, monitor_port: 8000");
    format!("  - {{name: {name}, id: {id}, role: {role}, host: \"{host}\", {ports}}}\n")
}

fn set_up_node(hosts: &mut Hosts, name: &str) {
    hosts.place(name);
    hosts.deliver(name);
    hosts.install(name, &Path::new(ADMIN).join("tokens.yaml"));
    install_certificate(hosts, name);
}

fn install_certificate(hosts: &Hosts, name: &str) {
    for file in ["ca.crt", &format!("{name}.crt"), &format!("{name}.key")] {
        hosts.install(name, &Path::new(ADMIN).join("nodes").join(file));
    }
}

/// Settings with which a few writes fill a journal, and a learner has all kinds of files.
fn small_files() -> String {
    format!(
        "journal: {{segment_bytes: 128KiB, max_bytes: {JOURNAL_BYTES}}}
limits: {{value_bytes: 32KiB, request_bytes: 48KiB, request_values: 100, frame_bytes_max: 128KiB}}
proposer: {{batch_bytes_max: 32KiB}}
acceptor: {{promise_page_bytes: 48KiB, turn_bytes_max: 128KiB}}
learner: {{checkpoint_slots: 50}}
keys: {{max_bytes: 2MiB}}
"
    )
}

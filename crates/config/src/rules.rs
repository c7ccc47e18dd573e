//! Checks the settings together: each may be valid alone, but some combinations cannot work.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use paxosd_core::types::Role;

use super::error::ConfigError;
use super::locate::KeyPath;
use super::schema::{Config, Etcd, TlsMode};

/// Bytes that a message or journal record needs in addition to the values of a request, with a
/// safety margin.
const MESSAGE_OVERHEAD_BYTES: u64 = 65_536;

/// How many additional bytes each value of a request needs, for its length and its position in the
/// batch.
const PER_VALUE_OVERHEAD_BYTES: u64 = 16;

/// The minimum number of segments that `journal.max_bytes` must allow. With fewer, the journal
/// could not delete one segment while it fills another.
const JOURNAL_SEGMENTS_MIN: u64 = 4;

/// Returns an error for each rule that `config` breaks.
pub(super) fn check(config: &Config) -> Vec<ConfigError> {
    let mut rules = RuleChecker { config, errors: Vec::new() };
    rules.check_top_level();
    rules.check_nodes();
    rules.check_addresses();
    rules.check_roles();
    rules.check_timeouts();
    rules.check_sizes();
    rules.check_access();
    rules.check_etcd_version();
    rules.check_cors_origins();
    for (path, message) in config.callers_errors() {
        rules.record_error(&path, message);
    }
    rules.errors
}

/// Runs the checks on `config`, and collects their errors.
struct RuleChecker<'a> {
    config: &'a Config,
    errors: Vec<ConfigError>,
}

/// A numeric setting's name and value, for comparing it with another setting.
struct NumericSetting {
    section: &'static str,
    key: &'static str,
    value: u64,
}

macro_rules! setting {
    ($config:expr, $section:ident.$key:ident) => {
        NumericSetting {
            section: stringify!($section),
            key: stringify!($key),
            value: to_u64($config.$section.$key),
        }
    };
}

/// Converts a size to `u64`, so that settings of different integer types can be compared.
fn to_u64(size: impl TryInto<u64>) -> u64 {
    size.try_into().unwrap_or(u64::MAX)
}

impl RuleChecker<'_> {
    fn record_error(&mut self, path: &KeyPath, message: String) {
        self.errors.push(self.config.source.error(path, message));
    }

    /// Checks that `setting` is at least `min`. `why` explains this number in the error.
    fn check_at_least(&mut self, setting: &NumericSetting, min: u64, why: &str) {
        if setting.value < min {
            let message = format!("{} is too small; write at least {min} ({why})", setting.value);
            self.record_error(&KeyPath::top(setting.section).key(setting.key), message);
        }
    }

    /// Checks that `setting` is not larger than `limit`.
    fn check_at_most(&mut self, setting: &NumericSetting, limit: &NumericSetting) {
        if setting.value > limit.value {
            let message = format!(
                "{} is more than {1}.{2} ({3}); write at most {3}, or raise {1}.{2}",
                setting.value, limit.section, limit.key, limit.value
            );
            self.record_error(&KeyPath::top(setting.section).key(setting.key), message);
        }
    }

    /// Checks that a payload of `setting` bytes fits into a message of `frame` bytes, because a
    /// larger message could never be sent. The message needs `MESSAGE_OVERHEAD_BYTES` for its own
    /// fields, and a ninth of the remaining bytes is reserved for the overhead of the commands.
    fn check_fits_frame(&mut self, setting: &NumericSetting, frame: &NumericSetting) {
        let max = frame.value.saturating_sub(MESSAGE_OVERHEAD_BYTES) / 9 * 8;
        if setting.value > max {
            let message = format!(
                "{} is too large; write at most {max}, or raise {}.{}",
                setting.value, frame.section, frame.key
            );
            self.record_error(&KeyPath::top(setting.section).key(setting.key), message);
        }
    }

    /// Checks that `setting` is larger than `limit`.
    fn check_above(&mut self, setting: &NumericSetting, limit: &NumericSetting) {
        let why = format!("more than {}.{}", limit.section, limit.key);
        self.check_at_least(setting, limit.value.saturating_add(1), &why);
    }

    /// Checks the cluster's name, `data_dir` and `listen_address`.
    fn check_top_level(&mut self) {
        let cluster = &self.config.cluster.name;
        if let Some(message) = dns_label_error(cluster) {
            self.record_error(&KeyPath::top("cluster").key("name"), message);
        }
        if self.config.data_dir.as_os_str().is_empty() {
            let message = "no directory is given; write one, such as `./data`".to_owned();
            self.record_error(&KeyPath::top("data_dir"), message);
        }
        if let Some(message) = self.config.listen_address.as_deref().and_then(host_error) {
            self.record_error(&KeyPath::top("listen_address"), message);
        }
    }

    /// Checks that names and ids are unique, and that hosts are valid.
    fn check_nodes(&mut self) {
        let mut names = BTreeSet::new();
        let mut ids = BTreeMap::new();
        let config = self.config;
        for (position, node) in config.nodes.iter().enumerate() {
            let path = config.node_path(position);
            if let Some(message) = dns_label_error(&node.name) {
                self.record_error(&path.key("name"), message);
            }
            if !names.insert(node.name.as_str()) {
                let message =
                    format!("another node is already called `{}`; write another name", node.name);
                self.record_error(&path.key("name"), message);
            }
            if let Some(first) = ids.insert(node.id, &node.name) {
                let message = format!(
                    "{} is already the id of {first}; write another id from 1 to 99, such as {}",
                    node.id,
                    config.lowest_free_node_id()
                );
                self.record_error(&path.key("id"), message);
            }
            if let Some(message) = host_error(&node.host) {
                self.record_error(&path.key("host"), message);
            }
        }
    }

    /// Checks that no two ports have the same address.
    fn check_addresses(&mut self) {
        let mut taken = BTreeMap::new();
        let config = self.config;
        for (position, node) in config.nodes.iter().enumerate() {
            // `expand_machines` has already checked the shared ports of a machine.
            if config.sharing_machine(&node.name).is_some() {
                continue;
            }
            for (key, port) in [("api_port", node.api_port), ("monitor_port", node.monitor_port)] {
                let owner = format!("{key} of {}", node.name);
                // Normalize the host, because an IPv6 address can be written in several ways.
                let address = node.host.parse::<IpAddr>().map(|address| address.to_string());
                let address = (address.unwrap_or(node.host.to_ascii_lowercase()), port);
                if let Some(first) = taken.get(&address) {
                    let message = format!(
                        "{} is already the {first}; write another port or host",
                        host_and_port(&node.host, port)
                    );
                    let plural = if config.machines.is_empty() { "" } else { "s" };
                    self.record_error(
                        &config.node_path(position).key(&format!("{key}{plural}")),
                        message,
                    );
                } else {
                    taken.insert(address, owner);
                }
            }
        }
    }

    /// Checks that there is a proposer, an acceptor and a learner. Without them, nothing can be
    /// chosen. Clients are optional, because proposers accept `/propose`.
    fn check_roles(&mut self) {
        for role in [Role::Proposer, Role::Acceptor, Role::Learner] {
            if self.config.with_role(role).next().is_none() {
                let message =
                    format!("there is no {role}; list at least one node with `role: {role}`");
                self.record_error(&KeyPath::top("nodes"), message);
            }
        }
    }

    /// Checks that the timeouts and intervals are in a workable order.
    fn check_timeouts(&mut self) {
        let config = self.config;
        let heartbeat = setting!(config, election.heartbeat_ms);
        self.check_at_least(
            &setting!(config, election.timeout_ms),
            heartbeat.value.saturating_mul(2),
            "twice election.heartbeat_ms",
        );
        self.check_at_most(
            &setting!(config, client.retry_ms),
            &setting!(config, client.timeout_ms),
        );
        self.check_at_most(
            &setting!(config, learner.gap_ms),
            &setting!(config, learner.fill_after_ms),
        );
        let suspect = setting!(config, gossip.suspect_ms);
        let dead = setting!(config, gossip.dead_ms);
        self.check_above(&suspect, &setting!(config, gossip.interval_ms));
        self.check_above(&dead, &suspect);
        self.check_above(&setting!(config, gossip.forget_ms), &dead);
    }

    /// Checks that the TLS settings are complete, and that nodes can still authenticate each other
    /// when callers need tokens or TLS.
    fn check_access(&mut self) {
        let api = &self.config.api;
        let tls = &self.config.tls;
        let files = [
            ("ca_file", &tls.ca_file),
            ("certificate_file", &tls.certificate_file),
            ("key_file", &tls.key_file),
        ];
        let has_tls = files.iter().any(|(_, file)| !file.is_empty());
        if let Some((missing, _)) = files.iter().find(|(_, file)| has_tls && file.is_empty()) {
            let message =
                format!("{missing} is missing; TLS needs ca_file, certificate_file and key_file");
            self.record_error(&KeyPath::top("tls"), message);
        }
        let limits_peers = !tls.peer_common_names.is_empty() || !tls.peer_hostnames.is_empty();
        if limits_peers && !(has_tls && tls.mode == TlsMode::Required) {
            let message = "peer_common_names and peer_hostnames need TLS in the mode `required`";
            self.record_error(&KeyPath::top("tls"), message.to_owned());
        }
        if !has_tls && !tls.client_ca_file.is_empty() {
            let message = "callers can present certificates only with TLS; write ca_file, \
                           certificate_file and key_file too";
            self.record_error(&KeyPath::top("tls").key("client_ca_file"), message.to_owned());
        }
        let shares_ports = self.config.machines.iter().any(|machine| !machine.has_node_ports());
        if shares_ports && tls.certificate_file.contains("{name}") {
            let message = "the nodes of a machine share a port, and so a certificate; write \
                           {machine} in place of {name}";
            self.record_error(&KeyPath::top("tls").key("certificate_file"), message.to_owned());
        }
        // With mandatory TLS, nodes authenticate each other by certificate and need no shared key.
        let nodes_use_certificates = has_tls && tls.mode == TlsMode::Required;
        let file = (!api.tokens_file.is_empty()).then_some("tokens_file");
        if let Some(key) = file.or(api.users.then_some("users"))
            && api.node_key_file.is_empty()
            && !nodes_use_certificates
        {
            let message = "the nodes could not authenticate each other; write api.node_key_file \
                           too, with a key that `paxosd token` prints";
            self.record_error(&KeyPath::top("api").key(key), message.to_owned());
        }
    }

    /// Checks that `client.etcd_version` consists of three numbers. etcd's clients compare these
    /// numbers, and some crash on anything else.
    fn check_etcd_version(&mut self) {
        let version = &self.config.client.etcd_version;
        let is_number =
            |part: &str| part.parse::<u16>().is_ok_and(|number| number.to_string() == part);
        if version.split('.').count() != 3 || !version.split('.').all(is_number) {
            let message =
                format!("`{version}` is not a valid version; write three numbers, such as 3.6.4");
            self.record_error(&KeyPath::top("client").key("etcd_version"), message);
        }
    }

    /// Checks that each CORS origin is spelled the way a browser sends it. Any other spelling would
    /// never match.
    fn check_cors_origins(&mut self) {
        for origin in &self.config.api.cors_origins {
            let is_origin = origin.split_once("://").is_some_and(|(scheme, site)| {
                let is_plain =
                    |letter: char| letter.is_ascii_alphanumeric() || "-._:[]".contains(letter);
                let has_default_port = [("http", ":80"), ("https", ":443")]
                    .iter()
                    .any(|(known_scheme, port)| scheme == *known_scheme && site.ends_with(port));
                [scheme, site].iter().all(|part| !part.is_empty() && part.chars().all(is_plain))
                    && !has_default_port
            });
            if !is_origin {
                let message = format!(
                    "`{origin}` is not a valid origin; write it like https://app.example.com or \
                     http://localhost:3000, without a path, a wildcard or the default port"
                );
                self.record_error(&KeyPath::top("api").key("cors_origins"), message);
            }
        }
    }

    /// Checks that each size limit leaves enough space for the things that it must hold.
    fn check_sizes(&mut self) {
        let config = self.config;
        let request = setting!(config, limits.request_bytes);
        let frame = setting!(config, limits.frame_bytes_max);
        let segment = setting!(config, journal.segment_bytes);
        self.check_at_most(&setting!(config, limits.value_bytes), &request);
        if config.etcd.write_bytes > Etcd::default().write_bytes {
            self.check_at_most(&setting!(config, etcd.write_bytes), &request);
        }
        self.check_at_least(
            &frame,
            to_u64(config.limits.request_values)
                .saturating_mul(PER_VALUE_OVERHEAD_BYTES)
                .saturating_add(request.value)
                .saturating_add(MESSAGE_OVERHEAD_BYTES),
            "room for limits.request_bytes and limits.request_values",
        );
        // An acceptor writes the batch of commands in a message as one journal record, which must
        // fit into one segment file. So the size limit of a message (`frame`) must not exceed the
        // segment size.
        self.check_at_most(&frame, &segment);
        self.check_fits_frame(&setting!(config, proposer.batch_bytes_max), &frame);
        self.check_fits_frame(&setting!(config, acceptor.promise_page_bytes), &frame);
        self.check_at_most(&setting!(config, acceptor.turn_bytes_max), &segment);
        self.check_at_least(
            &setting!(config, journal.max_bytes),
            segment.value.saturating_mul(JOURNAL_SEGMENTS_MIN),
            "four times journal.segment_bytes",
        );
        self.check_at_least(
            &setting!(config, proposer.queue_bytes_max),
            request.value,
            "limits.request_bytes, because the largest request must fit into the queue",
        );
        self.check_at_most(
            &setting!(config, proposer.batch_commands_max),
            &setting!(config, proposer.queue_commands_max),
        );
        let window = setting!(config, proposer.window_slots);
        self.check_at_most(&window, &setting!(config, acceptor.accept_window_slots));
        self.check_at_most(&window, &setting!(config, learner.window_slots));
    }
}

/// Checks that `name` is a DNS label, because names are also hosts and directories. Returns the
/// error message if not.
#[must_use]
pub fn dns_label_error(name: &str) -> Option<String> {
    let is_alphanumeric = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_valid = (1..=63).contains(&name.len())
        && name.chars().all(|letter| is_alphanumeric(letter) || letter == '-')
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric);
    (!is_valid).then(|| {
        format!(
            "`{name}` is not a valid name; write 1 to 63 of a-z, 0-9 and `-`, beginning and ending \
             with a letter or digit"
        )
    })
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub(super) fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Checks that `host` is a DNS name or an IP address. Returns the error message if not.
pub(super) fn host_error(host: &str) -> Option<String> {
    let is_label = |label: &str| {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        (1..=63).contains(&label.len())
            && label.chars().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // Something with only digits and dots is a mistyped address, not a name.
    let is_name = host.len() <= 253
        && host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
        && !host.chars().all(|letter| letter.is_ascii_digit() || letter == '.');
    let is_valid = is_name || host.parse::<IpAddr>().is_ok();
    (!is_valid).then(|| {
        format!(
            "`{host}` is not a valid host; write a DNS name or an IP address, without `http://` \
             and port"
        )
    })
}

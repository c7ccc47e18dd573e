//! Declares every setting, with its type, default, range and meaning.
//!
//! To add a setting, add a line to its `section!`, and describe it in `config/cluster.yaml` and
//! `docs/reference/configuration.md`. Tests compare both files with this module.
//!
//! New settings and sections are not serialized while they have their default value, because older
//! binaries reject a file with an unknown key.

use std::fmt;
use std::path::PathBuf;

use paxosd_core::types::{NodeId, Role};
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::change::Changes;
use super::identity::Seed;
use super::lenient;
use super::locate::KeyPath;
use super::machines::MachineConfig;
use super::source::SourceText;

/// Which values a setting can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    /// A whole number from `min` to `max`.
    Number { min: u64, max: u64 },
    /// `true` or `false`.
    Flag,
    /// Any string.
    Text,
    /// A list of strings.
    Texts,
    /// One of these words.
    Word(&'static [&'static str]),
}

/// When a running node uses a changed setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TakesEffect {
    /// Immediately.
    Now,
    /// At the node's next restart. Until then the node keeps the old value.
    NextStart,
    /// Never, because the value was fixed when the cluster was formed. The module `verdict` refuses
    /// any value but the cluster's.
    Never,
}

/// The settings of a section, with the values that each can have.
pub(super) type SettingKinds = &'static [(&'static str, ValueKind)];

macro_rules! kind {
    ($min:literal..=$max:literal) => {
        ValueKind::Number { min: $min, max: $max }
    };
    (flag) => {
        ValueKind::Flag
    };
    (text) => {
        ValueKind::Text
    };
    (texts) => {
        ValueKind::Texts
    };
    ($($word:literal)|+) => {
        ValueKind::Word(&[$($word),+])
    };
}

macro_rules! when {
    (now) => {
        TakesEffect::Now
    };
    (next_start) => {
        TakesEffect::NextStart
    };
    (never) => {
        TakesEffect::Never
    };
}

/// Declares a section: its struct, the defaults, the allowed values, and when a change of each
/// setting takes effect. A setting without one of these does not compile.
macro_rules! section {
    (
        $(#[$about:meta])*
        $name:ident {
            $($(#[$doc:meta])*
                $key:ident: $type:ty = $default:expr, [$($kind:tt)+], $when:ident;)+
        }
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize)]
        pub struct $name {
            $(
                $(#[$doc])*
                #[doc = concat!(
                    "\n\nDefault `", stringify!($default), "`; may be `", stringify!($($kind)+),
                    "`. A change takes effect: `", stringify!($when), "`."
                )]
                pub $key: $type,
            )+
        }

        // Implemented by hand, because the unit of a value depends on the setting's name.
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                const KEYS: &[&str] = &[$(stringify!($key)),+];

                struct Section;

                impl<'de> Visitor<'de> for Section {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str("a section with settings")
                    }

                    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<$name, M::Error> {
                        let mut section = $name::default();
                        while let Some(key) = map.next_key::<String>()? {
                            match key.as_str() {
                                $(stringify!($key) => {
                                    let setting = lenient::SettingSeed::named(&key);
                                    section.$key = map.next_value_seed(setting)?;
                                })+
                                _ => return Err(M::Error::unknown_field(&key, KEYS)),
                            }
                        }
                        Ok(section)
                    }
                }

                from.deserialize_struct(stringify!($name), KEYS, Section)
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default),+ }
            }
        }

        impl $name {
            const SETTINGS: SettingKinds = &[$((stringify!($key), kind!($($kind)+))),+];

            /// Returns the values that a running node uses after this section has changed from
            /// `self` to `new` in the file. Records each change in `changes`.
            pub(super) fn merge_section(
                &self,
                new: &Self,
                path: &KeyPath,
                changes: &mut Changes<'_>,
            ) -> Self {
                Self {
                    $($key: changes.merge_setting(
                        &path.key(stringify!($key)),
                        when!($when),
                        &self.$key,
                        &new.$key,
                    )),+
                }
            }
        }
    };
}

section! {
    /// The cluster as a whole.
    Cluster {
        /// The cluster's name. Nodes refuse messages from a cluster with another name.
        name: String = "paxos".to_owned(), [text], never;
        /// The highest format version that this node lets the cluster activate. A value below the
        /// default keeps a downgrade to an older version of paxosd possible.
        format_max: u64 = 12, [1..=12], now;
    }
}

section! {
    /// How the nodes notice that the leader has failed, and elect a new one.
    Election {
        /// Milliseconds between two heartbeats of the leader.
        heartbeat_ms: u64 = 50, [1..=60_000], now;
        /// Milliseconds without a heartbeat after which a new leader is elected. At least twice the
        /// heartbeat interval, so that one lost message does not replace a healthy leader.
        timeout_ms: u64 = 300, [2..=600_000], now;
    }
}

section! {
    /// Which proposer leads.
    Leader {
        /// Whether a leader that stays slow or far away hands over to a clearly faster proposer.
        automatic_handover: bool = true, [flag], now;
    }
}

section! {
    /// How the leader proposes writes.
    Proposer {
        /// Maximum number of slots in flight. At the limit, new writes wait for the next batch.
        window_slots: u64 = 8, [1..=10_000], now;
        /// Milliseconds by which the leader delays a proposal to the acceptors that it does not
        /// need for a quorum. Those spare acceptors then get several proposals together. Once the
        /// slot is chosen, the delay is four times as long, but at most a heartbeat interval. 0
        /// sends to all acceptors at once.
        spare_delay_ms: u64 = 5, [0..=1_000], now;
        /// While one slot is in flight, the leader proposes a second slot only once this many bytes
        /// of commands are queued. A third slot needs twice as many bytes, and so on. With 1, the
        /// leader proposes each slot at once.
        batch_bytes_min: usize = 16_384, [1..=268_435_456], now;
        /// Maximum size of a batch, in bytes. A larger command gets a batch of its own.
        batch_bytes_max: usize = 1_048_576, [1_024..=268_435_456], now;
        /// Maximum number of commands in a batch.
        batch_commands_max: usize = 4_096, [1..=1_000_000], now;
        /// Maximum number of commands that wait for a slot. Further commands get status 429.
        queue_commands_max: usize = 65_536, [1..=10_000_000], now;
        /// Maximum bytes of commands that wait for a slot. Further commands get status 429.
        queue_bytes_max: usize = 67_108_864, [1_024..=17_179_869_184], now;
        /// Milliseconds that a leader, when it is asked to stop, waits for its slots in flight to
        /// be chosen.
        drain_ms: u64 = 2_000, [0..=600_000], now;
    }
}

section! {
    /// How acceptors vote and store their votes.
    Acceptor {
        /// How far a slot may be above the highest slot that an acceptor has seen. The acceptor
        /// refuses later slots, so that no proposer can create a large gap in the log.
        accept_window_slots: u64 = 10_000, [1..=1_000_000_000], now;
        /// Maximum size in bytes of one message of a phase 1 promise. A longer promise is sent in
        /// several pages.
        promise_page_bytes: usize = 1_048_576, [1_024..=268_435_456], now;
        /// Maximum number of bytes written with one `fdatasync`. Further requests wait for the next
        /// one.
        turn_bytes_max: usize = 4_194_304, [1_024..=268_435_456], now;
        /// Milliseconds until an acceptor that has restarted with an empty directory votes again.
        /// With 0, it does not vote until an operator runs `paxosd members replace`.
        replace_after_ms: u64 = 5_000, [0..=604_800_000], now;
        /// Whether `replace_after_ms` also applies to a directory on the root file system. Leave
        /// this off if the directory is a mounted volume, because a volume that fails to mount
        /// looks like an empty directory.
        replace_on_root_disk: bool = false, [flag], next_start;
    }
}

section! {
    /// How learners deliver values and answer reads.
    Learner {
        /// The learner counts votes only for this many slots above the last delivered slot.
        window_slots: u64 = 4_096, [1..=1_000_000], now;
        /// Milliseconds that a learner waits for a missing slot before it requests the slot.
        gap_ms: u64 = 20, [1..=60_000], now;
        /// Milliseconds that a learner waits for a missing slot before it asks the leader to get a
        /// value chosen for that slot.
        fill_after_ms: u64 = 300, [1..=600_000], now;
        /// Slots between two checkpoints. Before format version 8, learners also compare their
        /// states at these slots.
        checkpoint_slots: u64 = 10_000, [1..=100_000_000], now;
        /// Maximum number of values in one page of a response.
        page_values_max: usize = 10_000, [1..=1_000_000], now;
        /// Maximum number of reads that wait at the same time. Further reads get status 429.
        read_waiters_max: usize = 16_384, [1..=1_000_000], now;
        /// How many of the newest values to keep. Older ones are deleted in the background, in
        /// whole files. 0 is no limit.
        retain_values: u64 = 0, [0..=1_000_000_000_000], now;
        /// How many bytes of the newest values to keep. 0 is no limit.
        retain_bytes: u64 = 0, [0..=1_125_899_906_842_624], now;
        /// How many hours to keep a value. 0 is no limit.
        retain_hours: u64 = 0, [0..=1_000_000], now;
    }
}

section! {
    /// The size of the key-value store. The leader applies these settings to all learners through
    /// the log. A setting that the file omits keeps the cluster's current value.
    Keys {
        /// Maximum size of the keys, their values and their history together, in bytes of memory. A
        /// new cluster starts with a limit of 2 GiB. Lowering the limit deletes no key.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_bytes: Option<u64> = None, [1_048_576..=1_099_511_627_776], now;
        /// Minutes for which old versions of keys are kept, as far as `max_bytes` allows. This
        /// limit applies only beyond the newest 100,000 revisions or 64 MiB. A new cluster starts
        /// with 15 minutes.
        #[serde(skip_serializing_if = "Option::is_none")]
        history_minutes: Option<u64> = None, [0..=5_256_000], now;
    }
}

section! {
    /// How clients, and proposers that get requests, forward them to the leader.
    Client {
        /// Milliseconds that a request can take, unless it has its own `timeout_ms`.
        timeout_ms: u64 = 5_000, [1..=3_600_000], now;
        /// Milliseconds to wait for a reply before a request is sent again with the same id.
        retry_ms: u64 = 250, [1..=600_000], now;
        /// Maximum number of requests in flight. Further requests get status 429.
        in_flight_max: usize = 20_000, [1..=1_000_000], now;
        /// Maximum bytes of requests in flight. Further requests get status 429. A single request
        /// may be larger.
        in_flight_bytes_max: usize = 268_435_456, [1..=68_719_476_736], now;
        /// How many of the newest values `/get-responses` shows.
        responses_kept: usize = 1_000, [1..=1_000_000], now;
        /// How many finished requests `/requests/{id}` finds in memory.
        requests_kept: usize = 10_000, [1..=10_000_000], now;
        /// The version that etcd's API reports, for clients that refuse unknown versions. The
        /// setting has no other effect.
        #[serde(skip_serializing_if = "is_default_etcd_version")]
        etcd_version: String = DEFAULT_ETCD_VERSION.to_owned(), [text], now;
    }
}

/// The version of etcd whose API paxosd implements.
const DEFAULT_ETCD_VERSION: &str = "3.7.5";

/// Keeps the default version out of a serialized file, because older binaries reject the setting.
fn is_default_etcd_version(version: &str) -> bool {
    version == DEFAULT_ETCD_VERSION
}

section! {
    /// The files of acceptors' journals and learners' logs.
    Journal {
        /// Size of one segment file, in bytes. The file has its full size from the beginning.
        segment_bytes: u64 = 16_777_216, [65_536..=4_294_967_296], next_start;
        /// Maximum size of an acceptor's journal, in bytes. The journal grows while learners are
        /// down. At the maximum, the leader refuses writes.
        max_bytes: u64 = 268_435_456, [262_144..=1_099_511_627_776], now;
        /// Hours between two checks of all files for damage, or 0 for no checks. Unset means 24.
        #[serde(skip_serializing_if = "Option::is_none")]
        scrub_hours: Option<u64> = None, [0..=8_760], now;
    }
}

section! {
    /// How nodes tell each other their addresses and notice failures. Gossip never changes which
    /// acceptors vote.
    Gossip {
        /// Milliseconds between two gossip messages of a node.
        interval_ms: u64 = 200, [10..=60_000], now;
        /// Milliseconds without news after which a node is suspected to be down.
        suspect_ms: u64 = 1_000, [11..=600_000], now;
        /// Milliseconds without news after which a node counts as down.
        dead_ms: u64 = 3_000, [12..=3_600_000], now;
        /// Milliseconds after which a node that is down is forgotten, unless the file lists it.
        forget_ms: u64 = 3_600_000, [13..=604_800_000], now;
        /// How many nodes get each gossip message.
        fanout: usize = 3, [1..=99], now;
    }
}

section! {
    /// Limits for requests, connections and memory.
    Limits {
        /// Maximum size of one value as JSON, in bytes. Larger ones get status 413.
        value_bytes: usize = 1_048_576, [1..=268_435_456], now;
        /// Maximum size of a request's body, in bytes. Larger ones get status 413.
        request_bytes: usize = 8_388_608, [1..=268_435_456], now;
        /// Maximum number of values in one request. More get status 413.
        request_values: usize = 10_000, [1..=1_000_000], now;
        /// The cluster forgets an `Idempotency-Key` once this many further values have been
        /// appended.
        idempotency_window: u64 = 1_000_000, [1..=1_000_000_000], never;
        /// The cluster forgets a client session once this many values have been appended since the
        /// session was last used. Sessions serve to detect repeated commands.
        session_window: u64 = 1_000_000, [1..=1_000_000_000], never;
        /// Maximum number of client sessions that learners remember in order to detect repeated
        /// commands. Above it, the session that has been unused for longest is forgotten.
        sessions_max: usize = 100_000, [1..=10_000_000], never;
        /// Maximum number of open connections of one port.
        connections_max: usize = 8_192, [1..=1_000_000], now;
        /// Maximum size of a message between nodes, in bytes. A larger one closes its connection.
        frame_bytes_max: usize = 16_777_216, [65_536..=1_073_741_824], next_start;
        /// Maximum number of messages queued for one peer. Further messages are dropped.
        peer_queue_frames: usize = 16_384, [1..=1_000_000], next_start;
        /// Number of threads that do all of a process's work except disk writes. If unset, there is
        /// one thread for every two processors, and at most eight.
        #[serde(skip_serializing_if = "Option::is_none")]
        threads: Option<u64> = None, [1..=256], next_start;
    }
}

section! {
    /// Optional features of the API port, and who may use them.
    Api {
        /// Whether `/prepare`, `/accept` and `/learn` are allowed. They are for experiments:
        /// a call of `/prepare` interrupts the leader.
        protocol_calls: bool = false, [flag], now;
        /// Whether callers may change which acceptors vote, in a cluster that requires no tokens.
        /// If set, anyone who can reach a proposer may do so. A cluster with tokens ignores this
        /// setting, and checks the caller's admin permission instead.
        admin_calls: bool = false, [flag], now;
        /// The file with the tokens of callers. If no file is set, every caller may make every
        /// call.
        tokens_file: String = String::new(), [text], now;
        /// The file with the shared key by which nodes authenticate each other when callers need
        /// tokens.
        node_key_file: String = String::new(), [text], now;
        /// The websites whose pages may call this node from a browser (CORS), such as
        /// `https://app.example.com`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        cors_origins: Vec<String> = Vec::new(), [texts], now;
        /// Whether `+` in a query stands for itself, as it did before version 0.2. By the URL
        /// standard, it stands for a space.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        literal_plus: bool = false, [flag], now;
        /// Whether the audit trail has a line for every write.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        audit_writes: bool = false, [flag], now;
        /// Whether etcd's member list needs no login.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        open_member_list: bool = false, [flag], now;
        /// Whether the node enforces the users and roles that are stored in the log.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        users: bool = false, [flag], next_start;
    }
}

section! {
    /// TLS settings. If the files are not set, nothing is encrypted.
    Tls {
        /// Whether callers must use TLS. Health checks never have to.
        mode: TlsMode = TlsMode::Required, ["optional" | "required"], now;
        /// The file with the certificates of the authorities (CAs) that sign the nodes'
        /// certificates.
        ca_file: String = String::new(), [text], now;
        /// The file with the certificate of this node. `{name}` in the path stands for the node's
        /// name.
        certificate_file: String = String::new(), [text], now;
        /// The file with the private key for `certificate_file`.
        key_file: String = String::new(), [text], now;
        /// The file with the certificates of the CAs that sign callers' certificates. If set, every
        /// caller needs a certificate from one of these CAs, or a token.
        client_ca_file: String = String::new(), [text], now;
        /// If not empty, the certificate of a node must also have one of these common names.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        peer_common_names: Vec<String> = Vec::new(), [texts], next_start;
        /// If not empty, the certificate of a node must also be valid for one of these hosts.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        peer_hostnames: Vec<String> = Vec::new(), [texts], next_start;
        /// If not empty, TLS 1.2 uses only these cipher suites, on all ports. `[none]` allows only
        /// TLS 1.3.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        cipher_suites: Vec<String> = Vec::new(), [texts], next_start;
    }
}

section! {
    /// What a node writes to standard error.
    Log {
        /// The least important level that is written.
        level: LogLevel = LogLevel::Info,
            ["off" | "error" | "warn" | "info" | "debug" | "trace"], now;
        /// The format of each line.
        format: LogFormat = LogFormat::Text, ["text" | "json"], next_start;
    }
}

section! {
    /// Which calls a node logs because they are slow.
    SlowCalls {
        /// A call that takes longer than this many milliseconds is logged. 0 logs none.
        threshold_ms: u64 = 300, [0..=3_600_000], now;
    }
}

section! {
    /// The archive that `paxosd archive run` writes.
    Backup {
        /// `paxosd why` and an alert warn if the continuous backup (the archive) lags behind the
        /// cluster by more than this many seconds. With 0, they warn only once an archiver has
        /// reported, after 120 seconds, or later if the archiver's interval is long.
        max_age_s: u64 = 0, [0..=31_536_000], now;
    }
}

section! {
    /// How large the transactions of this node's callers may be.
    Txn {
        /// Maximum number of conditions, and of operations in each branch.
        operations: u64 = 128, [1..=16_384], now;
        /// Maximum bytes of keys and values in a response.
        answer_bytes: u64 = 4_194_304, [4_194_304..=67_108_864], now;
    }
}

section! {
    /// Settings for compatibility with etcd's clients and tools.
    Etcd {
        /// Maximum size of a write through etcd's API, in bytes.
        write_bytes: usize = 1_572_864, [1..=33_554_432], now;
        /// Seconds for which the token of a login is valid.
        login_s: u64 = 86_400, [1..=31_536_000], now;
        /// Whether each use of a login token restarts its `login_s` period.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        prolong_logins: bool = false, [flag], now;
        /// How many revisions of the keys' history to keep. A minimum of recent history is kept
        /// regardless. If unset, the number of revisions is not limited.
        #[serde(skip_serializing_if = "Option::is_none")]
        history_revisions: Option<u64> = None, [1..=1_000_000_000_000], now;
        /// Whether `/metrics` also exports metrics under etcd's names.
        metrics: bool = false, [flag], now;
        /// Whether `/health` and `/readyz` of a client node return 503 while there is no quorum.
        quorum_health: bool = false, [flag], now;
    }
}

section! {
    /// Separate addresses and TLS settings for the port at which a machine serves callers, as in
    /// etcd.
    Callers {
        /// Whether the peer port serves only nodes, and the other ports serve only callers and
        /// monitoring. The `tls` section then covers only the peer port.
        separate: bool = false, [flag], next_start;
        /// The file with the certificate that callers see. `{machine}` in the path stands for the
        /// machine's name.
        certificate_file: String = String::new(), [text], next_start;
        /// The file with the private key for `certificate_file`.
        key_file: String = String::new(), [text], next_start;
        /// The file with the CAs for callers. Every caller that uses TLS needs a certificate from
        /// one of them.
        ca_file: String = String::new(), [text], next_start;
        /// Whether the common name of a caller's certificate is used as the caller's name.
        common_names: bool = false, [flag], next_start;
        /// The paths of Unix sockets for callers, without TLS. If any are set, a TCP port for
        /// callers is opened only through `listen_urls`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        sockets: Vec<String> = Vec::new(), [texts], next_start;
        /// Whether etcd's API is served only over gRPC, and not as JSON.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        only_grpc: bool = false, [flag], next_start;
    }
}

/// Keeps an unchanged section out of a serialized file, because older binaries reject sections that
/// they do not know.
fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

section! {
    /// The protocol events that `/view-logs` shows.
    Events {
        /// How many of the newest events are kept.
        ring: usize = 10_000, [1..=10_000_000], now;
        /// Maximum number of slots per second whose events are all recorded. Above this rate, slots
        /// are sampled.
        slots_per_s_max: u64 = 1_000, [1..=1_000_000], now;
    }
}

/// Whether callers must encrypt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Callers may use TLS. Nodes use it with the peers that support it.
    Optional,
    /// Callers must use TLS.
    Required,
}

/// How important a log line must be to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Nothing is written.
    Off,
    /// Something is broken.
    Error,
    /// A possible problem that an operator should check.
    Warn,
    /// Something that an operator wants to know.
    Info,
    /// Details, such as each single decision of a node.
    Debug,
    /// Every message.
    Trace,
}

impl LogLevel {
    /// The word in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// The format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text, for people to read.
    Text,
    /// One JSON object for each line, for programs.
    Json,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's unique name, a DNS label. The node's storage directory has the same name.
    pub name: String,
    /// The node's unique id, from 1 to 99.
    #[serde(with = "id")]
    pub id: NodeId,
    /// The node's role.
    #[serde(with = "role")]
    pub role: Role,
    /// The DNS name or IP address at which other nodes reach this node. A name is resolved again
    /// for each connection.
    pub host: String,
    /// The port for requests and for the other nodes.
    #[serde(deserialize_with = "lenient::read")]
    pub api_port: u16,
    /// The port for health checks and metrics. It accepts no writes.
    #[serde(deserialize_with = "lenient::read")]
    pub monitor_port: u16,
}

impl NodeConfig {
    /// The values that each field of a node can have. All fields are required.
    pub(super) const SETTINGS: SettingKinds = &[
        ("name", kind!(text)),
        ("id", kind!(1..=99)),
        ("role", kind!("proposer" | "acceptor" | "learner" | "client")),
        ("host", kind!(text)),
        ("api_port", kind!(1..=65_535)),
        ("monitor_port", kind!(1..=65_535)),
    ];
}

/// The configuration of a cluster, as one of its nodes reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The name of the node that reads this file. A flag or a variable can supply it instead.
    #[serde(default)]
    pub name: Option<String>,
    /// The directory that contains the storage directory of each node. Default `./data`.
    #[serde(default = "data_dir")]
    pub data_dir: PathBuf,
    /// The address on which a node listens. By default, it listens on all addresses of its machine.
    #[serde(default)]
    pub listen_address: Option<String>,
    /// The cluster as a whole.
    #[serde(default)]
    pub cluster: Cluster,
    /// The nodes of the cluster, including those that were expanded from `machines`.
    #[serde(default)]
    pub nodes: Vec<NodeConfig>,
    /// The machines, if the file lists them instead of nodes. They are not serialized: a
    /// configuration that is written out has only their nodes.
    #[serde(default, skip_serializing)]
    pub machines: Vec<MachineConfig>,
    /// How the nodes notice that the leader has failed, and elect a new one.
    #[serde(default)]
    pub election: Election,
    /// Which proposer leads.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leader: Leader,
    /// Which calls a node logs because they are slow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slow_calls: SlowCalls,
    /// How the leader proposes writes.
    #[serde(default)]
    pub proposer: Proposer,
    /// How acceptors vote and store their votes.
    #[serde(default)]
    pub acceptor: Acceptor,
    /// How learners deliver values and answer reads.
    #[serde(default)]
    pub learner: Learner,
    /// The size of the key-value store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: Keys,
    /// How clients, and proposers that get requests, forward them to the leader.
    #[serde(default)]
    pub client: Client,
    /// The files of acceptors' journals and learners' logs.
    #[serde(default)]
    pub journal: Journal,
    /// How nodes tell each other their addresses and notice failures.
    #[serde(default)]
    pub gossip: Gossip,
    /// Limits for requests, connections and memory.
    #[serde(default)]
    pub limits: Limits,
    /// Optional features of the API port, and who may use them.
    #[serde(default)]
    pub api: Api,
    /// Encryption.
    #[serde(default)]
    pub tls: Tls,
    /// What a node writes to standard error.
    #[serde(default)]
    pub log: Log,
    /// The protocol events that `/view-logs` shows.
    #[serde(default)]
    pub events: Events,
    /// The archive that `paxosd archive run` writes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: Backup,
    /// How large transactions may be.
    #[serde(default, skip_serializing_if = "is_default")]
    pub txn: Txn,
    /// Settings for compatibility with etcd's clients and tools.
    #[serde(default, skip_serializing_if = "is_default")]
    pub etcd: Etcd,
    /// Separate addresses and TLS settings for the callers' port.
    #[serde(default, skip_serializing_if = "is_default")]
    pub callers: Callers,
    /// More addresses for the first gossip messages, from `SEED_NODES`. They never change who
    /// votes.
    #[serde(skip)]
    pub seeds: Vec<Seed>,
    /// The origin of each value, so that later errors can point to it.
    #[serde(skip)]
    pub(super) source: SourceText,
}

/// The default of `data_dir`.
fn data_dir() -> PathBuf {
    PathBuf::from("./data")
}

/// The settings at the top of the file, outside any section.
pub(super) const TOP_LEVEL_SETTINGS: SettingKinds =
    &[("name", kind!(text)), ("data_dir", kind!(text)), ("listen_address", kind!(text))];

/// The sections of the file, with their settings.
pub(super) const SECTIONS: &[(&str, SettingKinds)] = &[
    ("cluster", Cluster::SETTINGS),
    ("election", Election::SETTINGS),
    ("leader", Leader::SETTINGS),
    ("proposer", Proposer::SETTINGS),
    ("acceptor", Acceptor::SETTINGS),
    ("learner", Learner::SETTINGS),
    ("keys", Keys::SETTINGS),
    ("client", Client::SETTINGS),
    ("journal", Journal::SETTINGS),
    ("gossip", Gossip::SETTINGS),
    ("limits", Limits::SETTINGS),
    ("api", Api::SETTINGS),
    ("tls", Tls::SETTINGS),
    ("log", Log::SETTINGS),
    ("slow_calls", SlowCalls::SETTINGS),
    ("events", Events::SETTINGS),
    ("backup", Backup::SETTINGS),
    ("txn", Txn::SETTINGS),
    ("etcd", Etcd::SETTINGS),
    ("callers", Callers::SETTINGS),
];

/// Returns the allowed values of the setting `key`, or `None` if `known` does not contain it.
pub(super) fn kind_of(known: SettingKinds, key: &str) -> Option<ValueKind> {
    known.iter().find(|(name, _)| *name == key).map(|(_, kind)| *kind)
}

/// Returns the settings of the section `name`, or `None` if there is no such section.
pub(super) fn section(name: &str) -> Option<SettingKinds> {
    SECTIONS.iter().find(|(known, _)| *known == name).map(|(_, settings)| *settings)
}

/// Reads and writes a node id as a number.
mod id {
    use paxosd_core::types::NodeId;
    use serde::de::Error;
    use serde::{Deserializer, Serializer};

    use crate::lenient::Lenient;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
    pub(super) fn serialize<S: Serializer>(id: &NodeId, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_u8(id.get())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<NodeId, D::Error> {
        NodeId::new(u64::read(from)?).map_err(D::Error::custom)
    }
}

/// Reads and writes a role as a word.
mod role {
    use paxosd_core::types::Role;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
    pub(super) fn serialize<S: Serializer>(role: &Role, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(role.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Role, D::Error> {
        String::deserialize(from)?.trim().to_ascii_lowercase().parse().map_err(D::Error::custom)
    }
}

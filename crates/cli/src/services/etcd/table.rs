//! Lists the flags of etcd 3.4 to 3.6, and whether paxosd translates, ignores or refuses each.

use self::Handling::{Ignored, Refused, RestrictsAccess, Translated};

/// How paxosd handles a flag of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handling {
    /// The flag is translated into a setting.
    Translated,
    /// The flag is translated into a setting that restricts access. Ignoring it would be unsafe, so
    /// it is an error if the flag would have no effect, for example beside `--config-file`.
    RestrictsAccess,
    /// The flag is ignored with a warning that gives this reason.
    Ignored(&'static str),
    /// The flag prevents the start. The text tells the user what to do instead.
    Refused(&'static str),
}

/// One flag of etcd, and how paxosd handles it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flag {
    /// The name without the leading dashes and without the prefix `experimental-`.
    pub(super) name: &'static str,
    /// Whether the flag is boolean, and so needs no value.
    pub(super) is_boolean: bool,
    /// A value with which the flag requests only what paxosd does anyway. With that value, the flag
    /// causes no warning or error.
    pub(super) no_op_value: &'static str,
    /// Whether paxosd translates, ignores or refuses the flag.
    pub(super) handling: Handling,
}

/// The names of etcd's flags, separated by spaces and grouped by how paxosd handles them. `name?`
/// marks a boolean flag, and `name=value` gives the flag's `no_op_value`.
const FLAG_TABLE: &[(Handling, &str)] = &[
    (
        Translated,
        "name data-dir config-file version? print-config? check? initial-cluster \
         initial-cluster-state initial-cluster-token initial-advertise-peer-urls \
         advertise-client-urls heartbeat-interval election-timeout quota-backend-bytes \
         max-txn-ops max-request-bytes auto-compaction-mode auto-compaction-retention log-level \
         log-format debug? cors warning-unary-request-duration v2-deprecation",
    ),
    (
        RestrictsAccess,
        "listen-client-urls listen-client-http-urls listen-peer-urls listen-metrics-urls \
         cert-file key-file trusted-ca-file client-cert-auth? peer-cert-file peer-key-file \
         peer-trusted-ca-file peer-client-cert-auth? cipher-suites auth-token auth-token-ttl \
         peer-cert-allowed-cn peer-cert-allowed-hostname tls-min-version enable-grpc-gateway? \
         auto-tls? peer-auto-tls?",
    ),
    (Ignored("only a takeover reads it; paxosd keeps all its files in --data-dir"), "wal-dir"),
    (
        Ignored("paxosd manages its own files"),
        "snapshot-count max-snapshots max-wals backend-batch-interval \
         backend-batch-limit backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes \
         compaction-batch-limit compaction-sleep-interval snapshot-catchup-entries \
         snapshot-catch-up-entries memory-mlock? unsafe-no-fsync? stop-grpc-service-on-defrag? \
         txn-mode-write-with-shared-buffer?",
    ),
    (
        Ignored("paxosd always does this, at its own pace"),
        "initial-corrupt-check? corrupt-check-time compact-hash-check-enabled? \
         compact-hash-check-time enable-lease-checkpoint? enable-lease-checkpoint-persist? \
         pre-vote? strict-reconfig-check? watch-progress-notify-interval socket-reuse-address?",
    ),
    (
        Ignored("paxosd logs to standard error, and has no traces"),
        "logger log-outputs log-output log-package-levels enable-log-rotation? \
         log-rotation-config-json warning-apply-duration \
         enable-pprof? enable-distributed-tracing? distributed-tracing-address \
         distributed-tracing-service-name distributed-tracing-instance-id \
         distributed-tracing-sampling-rate",
    ),
    (
        Ignored("paxosd has no such setting"),
        "feature-gates metrics initial-election-tick-advance? max-learners downgrade-check-time \
         max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval \
         grpc-keepalive-timeout raft-read-timeout raft-write-timeout socket-reuse-port? \
         bcrypt-cost client-cert-file client-key-file self-signed-cert-validity \
         peer-skip-client-san-verification? discovery-fallback",
    ),
    (
        Ignored("paxosd serves only the API of version 3"),
        "enable-v2? enable-v2v3 proxy-failure-wait proxy-refresh-interval \
         proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
    ),
    (
        Refused("paxosd cannot enforce this; limit access with a CA, users or a firewall"),
        "client-crl-file peer-crl-file client-cert-allowed-hostname host-whitelist=* \
         tls-max-version=TLS1.3",
    ),
    (
        Refused("give each port one certificate, with --cert-file and --peer-cert-file"),
        "peer-client-cert-file peer-client-key-file",
    ),
    (
        Refused("list the members in --initial-cluster"),
        "proxy=off discovery discovery-srv discovery-token discovery-endpoints",
    ),
    (
        Ignored("paxosd uses no discovery service"),
        "discovery-srv-name discovery-proxy discovery-dial-timeout discovery-request-timeout \
         discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport? \
         discovery-insecure-skip-tls-verify? discovery-cert discovery-key discovery-cacert \
         discovery-user discovery-password",
    ),
    (
        Refused("save a snapshot and restore it, or see `paxosd recover --help`"),
        "force-new-cluster?=false",
    ),
];

impl Flag {
    /// Returns all flags in `FLAG_TABLE`.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        FLAG_TABLE.iter().flat_map(|&(handling, names)| {
            names.split(' ').map(move |entry| {
                let (name, neutral) = entry.split_once('=').unwrap_or((entry, ""));
                let is_switch = name.ends_with('?');
                Self {
                    name: name.trim_end_matches('?'),
                    is_boolean: is_switch,
                    no_op_value: neutral,
                    handling,
                }
            })
        })
    }

    /// Looks up the flag `name`, ignoring the prefix `experimental-`.
    pub(super) fn named(name: &str) -> Option<Self> {
        let name = name.strip_prefix("experimental-").unwrap_or(name);
        Self::all().find(|flag| flag.name == name)
    }
}

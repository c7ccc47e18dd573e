//! Translates the flags for sizes, times and logs.

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::parse_duration;
use paxosd_config::Unit;
use serde::{Deserialize, Serialize};
use serde_yaml::{Mapping, Value};

use super::{DataDir, Flags};
use crate::output::exit::Failure;

const MIB: u64 = 1 << 20;

/// The maximum of `keys.history_minutes`: ten years. With this value, the history of the keys is in
/// practice limited only by its size.
const HISTORY_MINUTES_MAX: u64 = 5_256_000;

/// The highest `etcd.history_revisions`.
const HISTORY_REVISIONS_MAX: u64 = 1_000_000_000_000;

/// The flag with the time after which a call is logged as slow, and the limit on that setting.
const SLOW_CALL_FLAG: &str = "warning-unary-request-duration";
const SLOW_CALL_MS_MAX: u64 = 3_600_000;

/// A YAML configuration under construction. Settings keep their insertion order, and a setting
/// whose value is `None` is left out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ConfigDocument(Mapping);

impl ConfigDocument {
    /// Sets a top-level setting.
    pub(super) fn set_top_level(&mut self, key: &str, value: impl Serialize) {
        self.0.extend(yaml_entry_unless_null(key, value));
    }

    /// Sets `section.key`, and creates the section if necessary.
    pub(super) fn set(&mut self, section: &str, key: &str, value: impl Serialize) {
        let Some((key, value)) = yaml_entry_unless_null(key, value) else { return };
        let section = self.0.entry(section.into()).or_insert_with(|| Mapping::new().into());
        section.as_mapping_mut().expect("no other key has a section's name").insert(key, value);
    }

    /// Removes `section.key`, so that the setting has its default.
    pub(super) fn remove(&mut self, section: &str, key: &str) {
        if let Some(section) = self.0.get_mut(section).and_then(Value::as_mapping_mut) {
            section.shift_remove(key);
        }
    }

    pub(super) fn to_yaml(&self) -> String {
        serde_yaml::to_string(&self.0).expect("it is YAML already")
    }
}

fn yaml_entry_unless_null(key: &str, value: impl Serialize) -> Option<(Value, Value)> {
    let value = serde_yaml::to_value(value).expect("settings are texts and numbers");
    (!value.is_null()).then(|| (key.into(), value))
}

/// Adds the settings that do not concern addresses or certificates to `document`.
pub(super) fn translate_setting_flags(
    flags: &mut Flags,
    dir: &DataDir,
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    // Enable etcd's users, and allow administration calls: until `auth enable`, etcd lets every
    // caller do everything.
    document.set("api", "users", true);
    document.set("api", "admin_calls", true);
    // Allow listing the members without a login, because etcdctl lists them before it logs in.
    document.set("api", "open_member_list", true);
    document.set("etcd", "metrics", true);
    document.set("etcd", "quorum_health", true);
    document.set("etcd", "login_s", login_token_ttl_s(flags)?);
    document.set(
        "etcd",
        "prolong_logins",
        flags.comma_separated_values("auth-token").first() != Some(&"jwt"),
    );
    if flags.comma_separated_values("cors").contains(&"*") {
        flags.add_warning("--cors '*' is ignored: list the websites");
    } else {
        document.set(
            "api",
            "cors_origins",
            Some(flags.comma_separated_values("cors")).filter(|it| !it.is_empty()),
        );
    }
    let heartbeat = clamped_number(flags, "heartbeat-interval", 1..=60_000)?;
    let timeout = clamped_number(flags, "election-timeout", 2..=600_000)?;
    // Match etcd's request timeout, which allows for slow disks: 5 s plus two election timeouts.
    document.set("client", "timeout_ms", 5000 + 2 * timeout.unwrap_or(1000));
    if heartbeat.or(timeout).is_some() {
        let (heartbeat, timeout) = (heartbeat.unwrap_or(100), timeout.unwrap_or(1000));
        if timeout < 2 * heartbeat {
            return Err(super::usage_error(
                "--election-timeout must be at least twice --heartbeat-interval",
            ));
        }
        document.set("election", "heartbeat_ms", heartbeat);
        document.set("election", "timeout_ms", timeout);
    }
    translate_compaction_flags(flags, document)?;
    translate_size_limit_flags(flags, dir, document)?;
    translate_logging_flags(flags, document)
}

/// Adds the store's quota and the size limits of transactions, requests and messages to `document`.
fn translate_size_limit_flags(
    flags: &mut Flags,
    dir: &DataDir,
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    let quota = match flags.number::<i64>("quota-backend-bytes")? {
        Some(..0) => Some(MIB * MIB),
        Some(0) | None => None,
        Some(_) => clamped_number(flags, "quota-backend-bytes", MIB..=MIB * MIB)?,
    };
    document.set("keys", "max_bytes", quota);
    document.set("txn", "operations", clamped_number(flags, "max-txn-ops", 1..=16_384)?);
    document.set("txn", "answer_bytes", 64 * MIB);
    let write = clamped_number(flags, "max-request-bytes", 1..=32 * MIB)?;
    document.set("etcd", "write_bytes", write);
    // Each size limit must leave space for the previous one. A write must fit into a JSON request
    // (base64 adds a third), the request into a message between nodes (a frame), and the frame into
    // a journal segment.
    let request = (write.unwrap_or(0) / 3 * 4).next_multiple_of(MIB) + MIB;
    // Never lower the frame size: values that were written under earlier flags must still fit.
    let frame = Some(request + MIB).max(dir.previous_frame_bytes_max());
    let frame = frame.filter(|bytes| *bytes > 16 * MIB);
    document.set("limits", "request_bytes", Some(request).filter(|bytes| *bytes > 8 * MIB));
    document.set("limits", "frame_bytes_max", frame);
    document.set("journal", "segment_bytes", frame);
    document.set("journal", "max_bytes", frame.map(|bytes| 16 * bytes));
    Ok(())
}

fn translate_logging_flags(flags: &Flags, document: &mut ConfigDocument) -> Result<(), Failure> {
    let level = match flags.text("log-level").map(str::to_ascii_lowercase).as_deref() {
        None => flags.is_on("debug").then(|| "debug".to_owned()),
        Some(level @ ("debug" | "info" | "warn" | "error")) => Some(level.to_owned()),
        Some("dpanic" | "panic" | "fatal") => Some("error".to_owned()),
        Some(_) => {
            return Err(flags.invalid_value_failure("log-level", "debug, info, warn or error"));
        }
    };
    document.set("log", "level", level);
    match flags.text("log-format") {
        Some("json") => document.set("log", "format", "json"),
        Some("console") | None => {}
        Some(_) => return Err(flags.invalid_value_failure("log-format", "json or console")),
    }
    if let Some(text) = flags.text(SLOW_CALL_FLAG) {
        // In etcd's configuration file, a duration is a number of nanoseconds.
        let duration = text.parse().map(Duration::from_nanos).or_else(|_| parse_duration(text));
        let duration = duration
            .map_err(|_| flags.invalid_value_failure(SLOW_CALL_FLAG, "a duration such as 300ms"))?;
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).clamp(1, SLOW_CALL_MS_MAX);
        // For etcd, 0 selects the default.
        document.set("slow_calls", "threshold_ms", (!duration.is_zero()).then_some(ms));
    }
    Ok(())
}

/// Translates etcd's auto-compaction flags into the settings for how much history of the keys is
/// kept.
fn translate_compaction_flags(
    flags: &mut Flags,
    document: &mut ConfigDocument,
) -> Result<(), Failure> {
    const RETENTION_FLAG: &str = "auto-compaction-retention";
    let retention = flags.text(RETENTION_FLAG).unwrap_or("0");
    // Unlike the numeric flags, this one is always decimal.
    let count = retention.parse::<u64>().ok();
    let hours = count.map(|hours| Ok(hours.saturating_mul(3_600_000)));
    let ms = hours.unwrap_or_else(|| Unit::Milliseconds.read(retention));
    let ms = ms.map_err(|_| {
        flags.invalid_value_failure(RETENTION_FLAG, "a number, or a duration such as 30m")
    })?;
    let minutes = match flags.text("auto-compaction-mode").unwrap_or("periodic") {
        "periodic" | "revision" if ms == 0 => HISTORY_MINUTES_MAX,
        "periodic" => ms.div_ceil(60_000).min(HISTORY_MINUTES_MAX),
        "revision" if let Some(count) = count => {
            document.set("etcd", "history_revisions", count.min(HISTORY_REVISIONS_MAX));
            HISTORY_MINUTES_MAX
        }
        // The retention is a duration, but the mode is `revision`. etcd then reads the duration's
        // nanoseconds as a number of revisions, and so never compacts.
        "revision" => {
            flags.add_warning(format!(
                "--{RETENTION_FLAG} is ignored: the mode `revision` needs a number"
            ));
            HISTORY_MINUTES_MAX
        }
        _ => {
            return Err(flags.invalid_value_failure("auto-compaction-mode", "periodic or revision"));
        }
    };
    document.set("keys", "history_minutes", minutes);
    Ok(())
}

/// Returns the lifetime of a login token in seconds, or `None` if no flag sets it.
fn login_token_ttl_s(flags: &mut Flags) -> Result<Option<u64>, Failure> {
    let options = flags.comma_separated_values("auth-token");
    match options.first() {
        Some(&"simple") | None if flags.text("auth-token-ttl") == Some("0") => Ok(None),
        Some(&"simple") | None => clamped_number(flags, "auth-token-ttl", 1..=31_536_000),
        Some(&"jwt") => {
            let ttl = options.iter().find_map(|it| it.strip_prefix("ttl=")).unwrap_or("5m");
            let ttl = Unit::Seconds
                .read(ttl)
                .map_err(|_| flags.invalid_value_failure("auth-token", "a ttl such as 10m"))?;
            flags.add_warning("only the ttl of --auth-token counts: paxosd makes and takes no JWT");
            Ok(Some(ttl))
        }
        Some(_) => Err(flags.invalid_value_failure("auth-token", "simple or jwt")),
    }
}

/// Returns the value of a numeric flag, clamped to `range`. Warns if clamping changes the value.
fn clamped_number(
    flags: &mut Flags,
    name: &str,
    range: RangeInclusive<u64>,
) -> Result<Option<u64>, Failure> {
    let Some(given) = flags.number::<u64>(name)? else { return Ok(None) };
    let taken = given.clamp(*range.start(), *range.end());
    if taken != given {
        flags.add_warning(format!(
            "--{name} counts as {taken}, the nearest value that paxosd takes"
        ));
    }
    Ok(Some(taken))
}

//! Runs a binary under callgrind, and counts its instructions while it runs.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Runs the binary, and counts all its work except what timers start at irregular times, which no
/// call causes: gossip, the checks of files, and the coordinator's check of the members. None of
/// the named functions may call another, because callgrind would then count again.
const WRAPPER: &str = r#"#!/bin/sh
export LD_PRELOAD="$0.so"
exec valgrind --tool=callgrind --callgrind-out-file="$0.out.%p" --vgdb-prefix="$0.pipe" \
    --toggle-collect='<paxosd_node::gossip::Task>::run::{closure#0}' \
    --toggle-collect='<paxosd_node::reload::ConfigWatcher>::poll_file::{closure#0}' \
    --toggle-collect='<paxosd_node::proposer::coordinator::CoordinatorHost>::on_input' \
    --toggle-collect='paxosd_node::access::watch_credential_files::{closure#0}' \
    --collect-atstart=yes "$0.binary" "$@"
"#;

/// Other tasks send and receive for gossip, and they count. These functions show that they have.
const SIGNS_OF_GOSSIP: [&str; 4] =
    ["GossipMessage>::parse", "GossipReply>::parse", "expand_request", "expand_reply"];

/// A proposer calls this function for each reply to a probe, with which it measures a round trip.
const ON_PROBE_REPLY: &str = "Probes>::on_reply";

/// What a process has done in some time.
#[derive(Debug)]
pub(crate) struct Count {
    pub(crate) instructions: u64,
    pub(crate) has_gossip: bool,
    pub(crate) probes: u64,
}

/// A script that takes the arguments of a binary, and runs it under callgrind.
#[derive(Debug)]
pub(crate) struct Callgrind {
    pub(crate) script: PathBuf,
}

impl Callgrind {
    pub(crate) fn check_installed() -> Result<()> {
        let version = output_of(Command::new("valgrind").arg("--version"));
        version.map(drop).context("install valgrind, or run only `cargo costs simulator`")
    }

    /// Writes the script for `binary` into `dir`.
    pub(crate) fn around(binary: &Path, dir: &Path) -> Result<Self> {
        let script = dir.join("callgrind");
        symlink(binary, script.with_extension("binary"))?;
        let [source, clock] = ["c", "so"].map(|it| script.with_extension(it));
        fs::write(&source, include_str!("coarse_clock.c"))?;
        output_of(
            Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).args([clock, source]),
        )?;
        fs::write(&script, WRAPPER)?;
        fs::set_permissions(&script, Permissions::from_mode(0o755))?;
        Ok(Self { script })
    }

    /// What all threads of the process `pid` have done since the last call.
    pub(crate) fn take_count(&self, pid: u32) -> Result<Count> {
        let pipe = format!("--vgdb-prefix={}.pipe", self.script.display());
        let words = [&pipe, &format!("--pid={pid}"), "--max-invoke-ms=10", "dump"];
        output_of(Command::new("vgdb").args(words))?;
        let files = fs::read_dir(self.script.parent().context("the script has no folder")?)?;
        let stem = self.script.with_extension(format!("out.{pid}"));
        let dump = files.flatten().map(|it| it.path()).find(|it| it.with_extension("") == stem);
        let dump = dump.context("callgrind has written no profile")?;
        let text = fs::read_to_string(&dump)?;
        fs::remove_file(&dump)?;
        let total = text.lines().rev().find_map(|line| line.strip_prefix("totals:"));
        Ok(Count {
            instructions: total.context("the profile has no total")?.trim().parse()?,
            has_gossip: SIGNS_OF_GOSSIP.iter().any(|it| text.contains(it)),
            probes: count_calls(&text, ON_PROBE_REPLY),
        })
    }
}

/// Returns how often `profile` shows a call of the function whose name ends with `function`.
///
/// A profile gives the name of a function only once, and then refers to it by a number in
/// parentheses. The line `cfn=` names a called function, and the next line counts the calls.
fn count_calls(profile: &str, function: &str) -> u64 {
    let number = profile.lines().find_map(|line| {
        let (number, name) = line.split_once("fn=")?.1.split_once(' ')?;
        name.ends_with(function).then_some(number)
    });
    let Some(number) = number else { return 0 };
    let is_call = |line: &str| line.strip_prefix("cfn=").is_some_and(|it| it.starts_with(number));
    let count = |line: &str| line.strip_prefix("calls=")?.split(' ').next()?.parse::<u64>().ok();
    let pairs = profile.lines().zip(profile.lines().skip(1));
    pairs.filter(|(line, _)| is_call(line)).filter_map(|(_, next)| count(next)).sum()
}

/// What `command` prints, if it succeeds.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("run {name}"))?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_of_a_function_are_added_up_over_its_callers() {
        let profile = "fn=(1) main\ncfn=(2) <Probes>::on_reply\ncalls=3 0\n0 90\n\
                       fn=(2)\n0 90\nfn=(4) tick\ncfn=(2)\ncalls=5 0\n0 9\n\
                       cfn=(22) other\ncalls=7 0\n";
        assert_eq!(count_calls(profile, ON_PROBE_REPLY), 8);
        assert_eq!(count_calls(profile, "missing"), 0);
    }
}

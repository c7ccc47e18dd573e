//! Runs a binary under callgrind, and counts its instructions while it runs.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// The work of gossip comes at random, and no call causes it. So it does not count.
const WRAPPER: &str = r#"#!/bin/sh
export LD_PRELOAD="$0.so"
exec valgrind --tool=callgrind --callgrind-out-file="$0.out.%p" --vgdb-prefix="$0.pipe" \
    --toggle-collect='paxosd_node::gossip::Task::run::*' --collect-atstart=yes "$0.binary" "$@"
"#;

/// Other tasks send and receive for gossip, and they count. These functions show that they have.
const SIGNS_OF_GOSSIP: [&str; 4] =
    ["GossipMessage::parse", "GossipReply::parse", "expand_request", "expand_reply"];

/// What a process has done in some time.
#[derive(Debug)]
pub(crate) struct Count {
    pub(crate) instructions: u64,
    pub(crate) has_gossip: bool,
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
        })
    }
}

/// What `command` prints, if it succeeds.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("run {name}"))?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

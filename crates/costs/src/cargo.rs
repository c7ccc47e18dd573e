//! Builds what is measured.

use std::process::{Command, Stdio};

use anyhow::Result;
use serde_json::Value;
use testkit::documents;

use crate::callgrind::output_of;
use crate::table::Table;

/// Runs a command of Cargo, and returns its messages about what it has built.
pub(crate) fn build(args: &[&str]) -> Result<Vec<Value>> {
    let mut cargo = Command::new("cargo");
    cargo.args(args).arg("--message-format=json-render-diagnostics");
    // `cargo run` has set these for this tool. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            cargo.env_remove(name);
        }
    }
    let messages = output_of(cargo.current_dir(documents::path("")).stderr(Stdio::inherit()))?;
    Ok(messages.lines().filter_map(|line| line.parse().ok()).collect())
}

/// An empty table for a `part` whose counts depend on the compiler.
pub(crate) fn table(part: &str) -> Result<Table> {
    let compiler = output_of(Command::new("rustc").arg("--version"))?;
    let (compiler, cpu) = (compiler.split(" (").next().unwrap_or_default(), std::env::consts::ARCH);
    Ok(Table::new(&format!("From `cargo costs {part}`, with {compiler} on {cpu}.")))
}

//! Counts the functions that each crate compiles in the quick build.
//!
//! Most are copies of generic code, so one new line can add hundreds.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use testkit::documents::LAYERS;

use crate::callgrind::output_of;
use crate::cargo;
use crate::table::Table;

pub(crate) fn measure() -> Result<Table> {
    let (built, mut table) = (cargo::build(&["quick"])?, cargo::table("functions")?);
    for layer in LAYERS {
        let name = format!("/libpaxosd_{layer}-");
        let mut files = built.iter().filter_map(|it| it.pointer("/filenames/0")?.as_str());
        let library = files.find(|it| it.contains(&name)).context("Cargo names no library")?;
        let symbols = output_of(Command::new("nm").args(["--portability", library]))?;
        let is_function = |line: &&str| matches!(line.split(' ').nth(1), Some("t" | "T"));
        let count = symbols.lines().filter(is_function).count();
        ensure!(count > 0, "nm finds no function in {library}");
        table.add(layer, count.try_into()?);
    }
    Ok(table)
}

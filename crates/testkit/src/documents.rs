//! Reads the files of the repository, and the commands and tables in its Markdown.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

/// The folders in `crates/` that the binary is made of, the lowest layer first.
pub const LAYERS: [&str; 11] = [
    "core",
    "client",
    "config",
    "storage",
    "etcd",
    "http",
    "survey",
    "kubernetes",
    "node",
    "api",
    "cli",
];

/// The folders with the sources of the binary.
pub fn source_folders() -> impl Iterator<Item = String> {
    LAYERS.iter().map(|layer| format!("crates/{layer}/src")).chain(["src".to_owned()])
}

/// The path of `name` in the repository.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(name)
}

/// The text of the repository's file `name`.
pub fn read(name: &str) -> String {
    let path = path(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}

/// The commands in the ```` ```bash ```` blocks of `markdown`, a line each, in order and without
/// their comments.
pub fn commands(markdown: &str) -> Vec<String> {
    let mut commands = Vec::new();
    let mut is_command = false;
    for line in markdown.lines().map(str::trim) {
        if line.starts_with("```") {
            is_command = line == "```bash";
        } else if is_command {
            let command = line.split_once(" # ").map_or(line, |(command, _)| command).trim_end();
            if !command.is_empty() && !command.starts_with('#') {
                commands.push(command.to_owned());
            }
        }
    }
    commands
}

/// The rows of all tables in `markdown` whose head begins with the cells `head`.
pub fn rows<'a>(markdown: &'a str, head: &[&str]) -> Vec<Vec<&'a str>> {
    let cells = |line: &'a str| -> Vec<&'a str> {
        line.strip_prefix('|').unwrap_or_default().split_terminator('|').map(str::trim).collect()
    };
    let tables = markdown.split("\n\n").map(|block| block.lines().map(cells));
    let rows = tables.filter_map(|mut rows| rows.next()?.starts_with(head).then(|| rows.skip(1)));
    rows.flatten().collect()
}

/// What stands between backticks in `cell`. Double backticks may enclose single ones.
pub fn codes(cell: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = cell;
    while let Some(at) = rest.find('`') {
        let fence = if rest[at..].starts_with("``") { "``" } else { "`" };
        let (code, after) = rest[at + fence.len()..].split_once(fence).expect("the code ends");
        found.push(code.trim());
        rest = after;
    }
    found
}

/// Panics unless a table of `page` has exactly what the code has.
pub fn assert_same<T: Ord + Debug>(page: &str, in_code: &BTreeSet<T>, in_table: &BTreeSet<T>) {
    let missing: Vec<&T> = in_code.difference(in_table).collect();
    let stale: Vec<&T> = in_table.difference(in_code).collect();
    assert!(
        missing.is_empty() && stale.is_empty(),
        "{page} lacks {missing:?}, and the code lacks {stale:?}"
    );
}

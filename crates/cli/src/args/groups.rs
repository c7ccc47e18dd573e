//! Lists the commands in `paxosd --help` by what they are for.

use std::fmt::Write as _;

use clap::Command;

use crate::output;

const GROUPS: &[(&str, &[&str])] = &[
    ("Run nodes", &["dev", "run", "etcd"]),
    ("Use the data", &["keys", "txn", "send", "read", "events", "lock", "locks", "leases"]),
    ("Look at a cluster", &["status", "why", "health", "logs", "get", "bench"]),
    ("Set up and change", &["init", "check", "diff", "manifests", "members", "completions"]),
    ("Control access", &["users", "token", "certs"]),
    ("Back up and repair", &["backup", "archive", "restore", "recover", "scrub"]),
];

/// Where the description of a command begins, and the widest line.
const INDENT: usize = 15;
const COLUMNS_MAX: usize = 80;

/// The template of the help of `root`. clap itself has only one heading for all commands.
pub(super) fn help_template(root: &Command) -> String {
    let columns = output::width().map_or(COLUMNS_MAX, |it| it.min(COLUMNS_MAX));
    let header = root.get_styles().get_header();
    let mut text = "{about}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        writeln!(text, "\n{header}{title}:{header:#}").ok();
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let line =
                format!("{:INDENT$}{}", format!("  {name}"), about.cloned().unwrap_or_default());
            writeln!(text, "{}", output::hanging(&line, INDENT, columns)).ok();
        }
    }
    format!("{text}\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let root = Cli::definition();
        let shown = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut shown: Vec<_> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, shown);
    }
}

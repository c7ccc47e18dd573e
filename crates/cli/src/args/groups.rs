//! Groups the subcommands in `paxosd --help` by purpose.

use std::fmt::Write as _;

use clap::Command;

use crate::output;

/// The headings in `paxosd --help`, each with the subcommands that are listed below it.
const SUBCOMMAND_GROUPS: &[(&str, &[&str])] = &[
    ("Run nodes", &["dev", "run", "etcd", "controller"]),
    ("Use the data", &["keys", "txn", "send", "read", "events", "lock", "locks", "leases"]),
    ("Look at a cluster", &["status", "why", "top", "health", "logs", "get", "bench"]),
    ("Set up and change", &["init", "check", "diff", "manifests", "members", "completions"]),
    ("Control access", &["users", "token", "login", "certs"]),
    ("Back up and repair", &["backup", "archive", "restore", "recover", "scrub"]),
];

/// The column at which the description of a subcommand begins.
const DESCRIPTION_INDENT: usize = 15;
/// The maximum width of a line in the list of subcommands.
const HELP_LIST_WIDTH_MAX: usize = 80;

/// Returns the help template for `root`, with a heading for each group. clap itself supports only
/// one heading for all subcommands.
pub(super) fn help_template(root: &Command) -> String {
    let columns =
        output::terminal_width().map_or(HELP_LIST_WIDTH_MAX, |it| it.min(HELP_LIST_WIDTH_MAX));
    let header = root.get_styles().get_header();
    let mut text = "{about}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in SUBCOMMAND_GROUPS {
        writeln!(text, "\n{header}{title}:{header:#}").ok();
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let line = format!(
                "{:DESCRIPTION_INDENT$}{}",
                format!("  {name}"),
                about.cloned().unwrap_or_default()
            );
            writeln!(
                text,
                "{}",
                output::wrap_with_hanging_indent(&line, DESCRIPTION_INDENT, columns)
            )
            .ok();
        }
    }
    format!("{text}\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CommandLine;

    #[test]
    fn each_command_is_in_one_group() {
        let root = CommandLine::definition();
        let shown = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut shown: Vec<_> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<_> =
            SUBCOMMAND_GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, shown);
    }
}

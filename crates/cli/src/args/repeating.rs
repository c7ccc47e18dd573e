//! The "Repeating:" section of each command's help: whether it is safe to run the command again,
//! for example after exit code 5.

/// Returns the advice for the command `line`, such as `keys put`. Returns `None` for a hidden
/// command, and for a command that only groups subcommands.
pub(super) fn rerun_advice(line: &str) -> Option<&'static str> {
    let (command, subcommand) = line.split_once(' ').unwrap_or((line, ""));
    Some(match (command, subcommand) {
        ("send" | "txn", _) => {
            "Safe with the same input and the same --key. Otherwise it writes again."
        }
        ("keys", "put" | "delete") => "Not safe: it may undo a newer write. Read the key first.",
        ("keys", "import") => {
            "It continues, but undoes newer deletions; with --overwrite, writes too."
        }
        ("leases", "grant") => "Safe: it makes another lease, and an unused one expires.",
        ("users", "add") => "Revoke the user first, if `paxosd users list` shows it.",
        ("users", "rotate") => {
            "Safe with --finish. Otherwise it ends the token that it printed last."
        }
        ("keys", "compact") | ("leases", "revoke") | ("users", "revoke" | "readmit") => {
            "Safe. It may be refused if the first run has worked."
        }
        ("leases", "renew" | "prune") | ("scrub", _) => "Safe.",
        ("lock", _) => "It runs your command again.",
        ("bench", _) => "Each run writes its load again.",
        ("init", _) => "Safe: it continues, or refuses what is done.",
        ("restore", _) => "Safe: it refuses data, and --install refuses a folder that has run.",
        ("events", _) => {
            "Safe when it reads. `append` adds the event again, unless it has the same --key."
        }
        ("recover", _) => "Safe: it refuses a directory that has data.",
        ("token", _) => "Each run can make another token.",
        ("login", _) => "Safe: each run makes another login.",
        ("certs", _) => "Each run can make new certificates.",
        ("dev" | "run" | "etcd" | "controller", "") | ("archive", "run") => {
            "Safe once the first run has ended."
        }
        ("keys" | "leases" | "users" | "archive" | "", "") => return None,
        ("keys", "get" | "list" | "watch" | "export" | "usage" | "history")
        | ("leases" | "users", "list" | "show")
        | (
            "read" | "locks" | "logs" | "get" | "status" | "why" | "health" | "check" | "diff"
            | "top" | "backup" | "archive" | "manifests" | "completions" | "man",
            _,
        ) => "Safe: it changes nothing in the cluster.",
        ("members", "") => "Safe without a subcommand. Each subcommand has its own help.",
        ("members", _) => "Look at `paxosd members` first: the change may be done, or under way.",
        ("dev", _) => "It acts on the node again.",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use crate::args::CommandLine;

    #[test]
    fn each_command_says_whether_it_may_be_repeated_and_names_only_its_own_options() {
        let mut commands = vec![CommandLine::definition()];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().filter(|it| !it.is_hide_set()).cloned());
            let (name, help) =
                (command.get_name(), command.get_after_long_help().unwrap().to_string());
            assert!(command.has_subcommands() || help.contains("Repeating:"), "{name}");
            for rest in help.split_once("Exit codes:").unwrap().1.split(" --").skip(1) {
                let option = rest.split([' ', '.', ',']).next();
                assert!(command.get_arguments().any(|it| it.get_long() == option), "{name}");
            }
        }
    }
}

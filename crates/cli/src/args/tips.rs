//! Adds tips to command line errors, which suggest the command that the user probably wanted.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// A table of words that users often try, each group with the tip to show for it.
type TipTable = &'static [(&'static [&'static str], &'static str)];

/// Tips for an unknown top-level subcommand.
const TOP_LEVEL_TIPS: TipTable = &[
    (
        &["write", "put", "add", "append", "set", "propose"],
        "`paxosd send VALUE` appends to the list, and `paxosd keys put KEY VALUE` writes a key",
    ),
    (
        &["list", "ls", "cat", "show", "values"],
        "`paxosd read` prints the list, and `paxosd keys list` the keys",
    ),
    (
        &["tail", "watch", "follow"],
        "`paxosd read --follow` follows the list, and `paxosd keys watch` the keys",
    ),
    (
        &["start", "up", "restart"],
        "`paxosd dev` starts a cluster here, and `paxosd dev start NAME` one of its nodes",
    ),
    (&["del", "delete", "rm"], "`paxosd keys delete KEY` deletes a key"),
    (&["endpoint", "alarm"], "`paxosd status` shows all nodes, and `paxosd why` what is wrong"),
    (&["stop", "down"], "`paxosd dev stop` stops the cluster on this machine"),
    (&["kill"], "`paxosd dev kill NAME` kills a node of the cluster on this machine"),
    (
        &["snapshot"],
        "`paxosd backup FILE` saves the cluster, and `paxosd restore FILE` restores it",
    ),
    (&["leader", "node", "nodes", "info", "ps"], "`paxosd status` shows all nodes and the leader"),
    (&["history"], "`paxosd logs` shows what the nodes did"),
    (&["version"], "`paxosd --version` prints the version"),
];

/// Tips for an unknown subcommand of `paxosd keys`.
const KEYS_COMMAND_TIPS: TipTable = &[
    (
        &["set", "write", "add", "create", "update", "send", "append"],
        "`paxosd keys put KEY VALUE` writes a key",
    ),
    (&["read", "cat", "show"], "`paxosd keys get KEY` prints a value"),
    (&["ls", "dir", "range", "scan", "values"], "`paxosd keys list PREFIX` prints keys"),
    (&["del", "rm", "remove", "unset"], "`paxosd keys delete KEY` deletes a key"),
    (&["tail", "follow", "events"], "`paxosd keys watch PREFIX` prints changes"),
    (&["versions", "log"], "`paxosd keys history KEY` prints earlier versions"),
    (&["dump", "save", "backup"], "`paxosd keys export PREFIX` prints keys as lines of JSON"),
    (&["load", "restore"], "`paxosd keys import FILE` writes the keys of a file"),
];

/// Tips for an unknown subcommand of `paxosd leases`.
const LEASES_COMMAND_TIPS: TipTable = &[
    (&["create", "add", "new", "put", "set"], "`paxosd leases grant 30` creates a lease of 30 s"),
    (&["ls"], "`paxosd leases list` prints the leases"),
    (&["get", "info", "timetolive", "ttl"], "`paxosd leases show 4711` prints a lease"),
    (&["keep-alive", "keepalive", "refresh"], "`paxosd leases renew 4711 --keep` keeps a lease"),
    (&["delete", "del", "rm", "remove", "kill"], "`paxosd leases revoke 4711` ends a lease"),
];

/// Adds a tip to `error` if there is a suitable one. `subcommand` is the first argument of the
/// command line.
pub(crate) fn add_tip(error: &mut Error, subcommand: &str) {
    let Some(tip) = tip_for_error(error, subcommand) else { return };
    // Remove clap's own suggestion. A word that only looks similar, such as `status` for `start`,
    // would mislead.
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg] {
        error.remove(kind);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

fn tip_for_error(error: &Error, subcommand: &str) -> Option<String> {
    let word = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => Some(word.as_str()),
        _ => None,
    };
    let kind = error.kind();
    if kind == ErrorKind::InvalidSubcommand {
        let word = word(ContextKind::InvalidSubcommand)?;
        let words = match subcommand {
            "keys" => KEYS_COMMAND_TIPS,
            "leases" => LEASES_COMMAND_TIPS,
            _ if subcommand == word || subcommand == "dev" => TOP_LEVEL_TIPS,
            _ => return None,
        };
        let word = word.to_lowercase();
        let found = words.iter().find(|(words, _)| words.contains(&word.as_str()));
        return found.map(|(_, tip)| (*tip).to_owned());
    }
    if kind == ErrorKind::MissingRequiredArgument && subcommand == "get" {
        return Some("`paxosd keys get KEY` prints a key; this command calls a route".into());
    }
    if kind != ErrorKind::UnknownArgument {
        return None;
    }
    let word = word(ContextKind::InvalidArg)?;
    match subcommand {
        "get" if word == "--prefix" => Some("`paxosd keys list PREFIX` prints keys".to_owned()),
        _ if word.starts_with('-') => None,
        "send" => Some("a value of several words needs quotes".to_owned()),
        "read" if word.parse::<u64>().is_ok() => {
            Some(format!("`paxosd read --limit {word}` prints the newest {word} values"))
        }
        "health" => Some(format!("`paxosd health --name {word}` asks one node")),
        "status" => Some(format!("`paxosd logs {word}` shows what one node did")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CommandLine;

    fn error_text(args: &[&str]) -> String {
        let mut error = CommandLine::parse_line(["paxosd"].iter().chain(args)).unwrap_err();
        add_tip(&mut error, args[0]);
        error.to_string()
    }

    #[test]
    fn a_wrong_word_leads_to_the_command_that_was_meant() {
        for (args, tip) in [
            (&["write", "hello"][..], "tip: `paxosd send VALUE`"),
            (&["keys", "set", "a", "b"], "tip: `paxosd keys put KEY VALUE`"),
            (&["keys", "ls"], "tip: `paxosd keys list PREFIX`"),
            (&["leases", "ls"], "tip: `paxosd leases list`"),
            (&["start"], "tip: `paxosd dev` starts"),
            (&["statsu"], "tip: a similar subcommand exists: 'status'"),
            (&["send", "hello", "world"], "tip: a value of several words needs quotes"),
            (&["read", "--form", "1"], "tip: a similar argument exists: '--from'"),
            (&["read", "5"], "tip: `paxosd read --limit 5`"),
            (&["health", "acceptor1"], "tip: `paxosd health --name acceptor1`"),
            (&["status", "acceptor1"], "tip: `paxosd logs acceptor1`"),
            (&["get", "color"], "tip: `paxosd keys get KEY`"),
            (&["get", "color", "--prefix"], "tip: `paxosd keys list PREFIX`"),
            (&["del", "color"], "tip: `paxosd keys delete KEY`"),
            (&["snapshot", "save", "a"], "tip: `paxosd backup FILE`"),
            (&["node"], "tip: `paxosd status`"),
            (&["endpoint", "health"], "tip: `paxosd status`"),
        ] {
            let text = error_text(args);
            assert!(text.contains(tip) && text.matches("tip:").count() == 1, "{args:?}: {text}");
        }
    }

    #[test]
    fn no_tip_is_for_a_word_that_is_a_command() {
        let command = CommandLine::definition();
        let under = |subcommand| command.find_subcommand(subcommand).unwrap();
        for (command, table) in [
            (&command, TOP_LEVEL_TIPS),
            (under("keys"), KEYS_COMMAND_TIPS),
            (under("leases"), LEASES_COMMAND_TIPS),
        ] {
            for word in table.iter().flat_map(|(words, _)| *words) {
                assert!(command.find_subcommand(word).is_none(), "{word} is a command");
            }
        }
    }
}

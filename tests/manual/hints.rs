//! Every command, option, route and setting that a message names exists, and can be typed as shown.
//!
//! The messages are all texts in the source: errors over HTTP, log lines, findings, the command
//! line, the page, the scripts and the alerts. `tests/e2e/monitoring/diagnosis.rs` checks those
//! that are put together while the program runs.

use std::fs;
use std::path::Path;

use clap::Command;
use clap::error::ErrorKind;
use paxosd::cli::args::CommandLine;
use paxosd::config::{Config, Env};
use testkit::documents::source_folders;

#[test]
fn every_command_can_be_typed_as_shown() {
    check(100, commands, |_, command| {
        // A usage line has placeholders.
        (!command.contains("[OPTIONS]")).then_some(())?;
        let error = CommandLine::definition().try_get_matches_from(words(command)).err()?;
        let is_fine = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
        (!is_fine && words(command).get(1).is_none_or(|it| it != "help"))
            .then(|| error.kind().to_string())
    });
}

#[test]
fn every_option_is_one_of_the_command_that_names_it() {
    let program = CommandLine::definition();
    // A unit test compares this page with the table of the flags.
    let etcd_flags = fs::read_to_string(root().join("docs/operate/etcd-flags.md")).unwrap();
    check(20, options, |file, option| {
        let is_of_etcd = ["print-config", "initial-cluster", "peer-cert-", "peer-auto-tls"]
            .iter()
            .any(|it| option.starts_with(it));
        if file.contains("/etcd/") || file.ends_with("restore/etcd.rs") || is_of_etcd {
            // `--initial-*` stands for several.
            let end = if option.ends_with('-') { "" } else { "`" };
            let is_listed = |dashes| etcd_flags.contains(&format!("`{dashes}{option}{end}"));
            // The page also names options of etcd's tools.
            let is_known = is_listed("") || is_listed("--") || has_option(&program, option);
            return (!is_known).then(|| "`etcd` has no such flag".to_owned());
        }
        // A file of one verb speaks about that verb. Other files speak about any.
        let in_group = file.strip_prefix("crates/cli/src/commands/");
        let verb = in_group.and_then(|path| path.split(['/', '.']).nth(1));
        let verb = verb.and_then(|verb| program.find_subcommand(verb)).unwrap_or(&program);
        // The scripts, the alerts and the controller also name options of other programs.
        let names_others = !file.starts_with("crates/") || file.starts_with("crates/kubernetes/");
        let is_known = names_others || has_option(verb, option);
        (!is_known).then(|| format!("`{}` has no such option", verb.get_name()))
    });
}

#[test]
fn every_route_is_served() {
    let messages = messages();
    let tables = messages.iter().filter(|(file, _)| file.starts_with("crates/api/src/routes/"));
    let routes: Vec<&str> =
        tables.map(|(_, text)| &**text).filter(|it| it.starts_with('/')).collect();
    check(5, paths, |_, path| {
        let matches = |route: &&str| {
            let mut steps = route.split('/').zip(path.split('/'));
            route.split('/').count() == path.split('/').count()
                && steps.all(|(pattern, step)| pattern == step || pattern == PLACEHOLDER)
        };
        (!routes.iter().any(matches)).then(|| "no node serves it".to_owned())
    });
}

#[test]
fn every_setting_is_in_the_configuration() {
    let mut config = Config::load(&root().join("config/cluster.yaml"), &Env::new()).unwrap();
    // It is written only if it is set.
    config.api.open_member_list = true;
    config.api.users = true;
    config.api.cors_origins.push(String::new());
    config.tls.peer_common_names.push(String::new());
    config.tls.peer_hostnames.push(String::new());
    config.backup.max_age_s = 1;
    config.txn.operations += 1;
    config.callers.separate = true;
    let config = serde_json::to_value(config).unwrap();
    let settings = |text: &str| -> Vec<String> {
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"._/-".contains(it));
        let is_setting = |word: &&str| {
            let (section, key) = word.split_once('.').unwrap_or_default();
            let is_file = FILE_ENDINGS.iter().any(|ending| key.ends_with(ending));
            config.get(section).is_some_and(serde_json::Value::is_object) && !is_file
        };
        let words = words.map(|word| word.trim_end_matches('.')).filter(is_setting);
        words.filter(|word| !word.ends_with(PLACEHOLDER)).map(str::to_owned).collect()
    };
    check(30, settings, |_, setting| {
        let pointer = format!("/{}", setting.replace('.', "/"));
        config.pointer(&pointer).is_none().then(|| "there is no such setting".to_owned())
    });
}

/// A word such as `events.css` is the name of a file, not a setting of the section `events`.
const FILE_ENDINGS: [&str; 8] = ["yaml", "json", "crt", "key", "lock", "css", "html", "js"];

/// Stands for what a message fills in. It is a valid name, path and number.
const PLACEHOLDER: &str = "1";

/// Fails if `fault` finds something wrong with a part that `find` takes from a message. It must
/// find at `least` so many, or else the search is broken.
fn check(
    least: usize,
    find: impl Fn(&str) -> Vec<String>,
    fault: impl Fn(&str, &str) -> Option<String>,
) {
    let (mut count, mut faults) = (0, Vec::new());
    for (file, text) in messages() {
        for part in find(&text) {
            count += 1;
            faults.extend(fault(&file, &part).map(|fault| format!("{file}: `{part}`: {fault}")));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
    assert!(count >= least, "only {count} were found");
}

/// The commands in backticks, and those that begin a line.
fn commands(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).filter(|it| it.starts_with("paxosd "));
    let lines = text.lines().flat_map(|line| line.split("; ")).map(str::trim);
    let is_command = |line: &&str| {
        let verb = line.strip_prefix("paxosd ").and_then(|rest| rest.split(' ').next());
        verb.is_some_and(|verb| CommandLine::definition().find_subcommand(verb).is_some())
    };
    // A text that ends with a slash is the beginning of a command.
    let lines = lines.filter(is_command).filter(|line| !line.ends_with(" /"));
    quoted.chain(lines).map(str::to_owned).collect()
}

/// The words of a command as a shell splits them, up to a comment, a pipe or a redirection.
fn words(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (at, part) in command.split('\'').enumerate() {
        for letter in part.chars() {
            match letter {
                ' ' if at % 2 == 0 => words.push(String::new()),
                letter => words.last_mut().unwrap().push(letter),
            }
        }
    }
    let words = words.into_iter().filter(|word| !word.is_empty());
    words.take_while(|word| !["#", "|", ">", "<"].contains(&word.as_str())).collect()
}

/// The options that are not part of a whole command.
fn options(text: &str) -> Vec<String> {
    // A single word is an argument for a process, and not a message.
    if !text.contains(' ') {
        return Vec::new();
    }
    let text = commands(text).iter().fold(text.to_owned(), |text, it| text.replace(it, ""));
    let parts =
        text.split('`').enumerate().filter(|(at, part)| at % 2 == 0 || part.starts_with('-'));
    let words = parts.flat_map(|(_, it)| it.split(|it| !matches!(it, 'a'..='z' | '0'..='9' | '-')));
    let options = words.filter_map(|word| word.strip_prefix("--"));
    options.filter(|it| it.starts_with(char::is_alphabetic)).map(str::to_owned).collect()
}

fn has_option(command: &Command, option: &str) -> bool {
    ["help", "version"].contains(&option)
        || command.get_arguments().any(|argument| argument.get_long() == Some(option))
        || command.get_subcommands().any(|command| has_option(command, option))
}

/// The paths behind `GET`, `POST` and so on.
fn paths(text: &str) -> Vec<String> {
    let words: Vec<&str> = text.split([' ', '`']).collect();
    let path = |pair: &[&str]| match pair {
        ["GET" | "POST" | "PUT" | "DELETE", path] if path.starts_with('/') => {
            Some(path.split('?').next()?.trim_end_matches(['.', ',', ';', ':']).to_owned())
        }
        _ => None,
    };
    words.windows(2).filter_map(path).collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All messages, each with the name of its file.
fn messages() -> Vec<(String, String)> {
    let mut files =
        vec!["scripts/lib/messages.sh".to_owned(), "k8s/monitoring/alerts.yaml".to_owned()];
    for folder in source_folders() {
        add_sources(&folder, &mut files);
    }
    let texts = |file: String| {
        let source = fs::read_to_string(root().join(&file)).unwrap();
        let texts = match file.rsplit('.').next() {
            Some("rs") => literals(source.split("#[cfg(test)]\nmod tests {").next().unwrap()),
            Some("js") => backticked(&source.replace("\\`", "`").replace("${", "{")),
            _ => backticked(&source),
        };
        texts.into_iter().map(move |text| (file.clone(), filled(&text)))
    };
    files.into_iter().flat_map(texts).collect()
}

fn add_sources(folder: &str, files: &mut Vec<String>) {
    for entry in fs::read_dir(root().join(folder)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let (stem, extension) = name.split_once('.').unwrap_or((&name, ""));
        match (stem, extension) {
            ("tests" | "fixture" | "torture", _) => {}
            (_, "") => add_sources(&format!("{folder}/{name}"), files),
            (_, "rs" | "js") => files.push(format!("{folder}/{name}")),
            _ => {}
        }
    }
}

/// The commands of paxosd in a file that is not Rust. They may go on in the next line.
fn backticked(source: &str) -> Vec<String> {
    let commands = source.split("`paxosd ").skip(1).filter_map(|rest| rest.split('`').next());
    let one_line = |it: &str| it.split_whitespace().collect::<Vec<_>>().join(" ");
    commands.map(|it| format!("`paxosd {}`", one_line(it).replace("%s", "{}"))).collect()
}

/// The string literals of Rust source.
fn literals(mut source: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(at) = source.find(['"', '/']) {
        let (before, rest) = source.split_at(at);
        let after = rest.get(1..).unwrap();
        source = if rest.starts_with("//") {
            rest.split_once('\n').unwrap_or_default().1
        } else if rest.starts_with('/') || rest.starts_with("\"'") && before.ends_with(['\'', '\\'])
        {
            after
        } else if before.ends_with("r#") {
            after.split_once("\"#").unwrap().1
        } else {
            let (text, rest) = unescaped(after);
            found.push(text);
            rest
        };
    }
    found
}

/// The text of a literal that begins at `source`, and the source behind it.
fn unescaped(source: &str) -> (String, &str) {
    let (mut text, mut letters) = (String::new(), source.chars());
    loop {
        match letters.next().unwrap() {
            '"' => return (text, letters.as_str()),
            '\\' => match letters.next().unwrap() {
                '\n' => letters = letters.as_str().trim_start().chars(),
                'n' => text.push('\n'),
                letter => text.push(letter),
            },
            letter => text.push(letter),
        }
    }
}

/// `text` with its `{…}` filled in. One that is glued to a word stands for further options.
fn filled(text: &str) -> String {
    let (mut result, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('{') {
        result.push_str(before);
        if !result.ends_with(char::is_alphanumeric) {
            result.push_str(PLACEHOLDER);
        }
        rest = after.split_once('}').unwrap_or_default().1;
    }
    result + rest
}

//! Tests the documentation: the commands, links and settings that it shows exist.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_yaml::Value;
use testkit::documents::{commands, path, read};

/// The pages that people read to use paxosd, beside those in [`FOLDERS`].
const PAGES: [&str; 4] = ["README.md", "README.pt-BR.md", "CONTRIBUTING.md", "SECURITY.md"];

/// Folders of more pages.
const FOLDERS: [&str; 7] = [
    "docs",
    "docs/start",
    "docs/use",
    "docs/operate",
    "docs/reference",
    "docs/internals",
    "docs/pt-BR",
];

/// What may follow a verb to make a verb of its own.
const ORDERS: [&str; 4] = ["start", "kill", "stop", "status"];

#[test]
fn every_command_of_paxosd_is_understood() {
    let mut seen = 0;
    for page in pages() {
        for command in commands(&read(&page)) {
            let words = words(&command);
            let Some(("paxosd", arguments)) = program(&words) else { continue };
            assert_is_understood(&page, &command, &arguments);
            seen += 1;
        }
    }
    assert!(seen > 0, "the pages show no command of paxosd");
}

#[test]
fn every_verb_in_the_tables_exists() {
    let help = help(&[]);
    for page in pages() {
        for code in inline_code(&read(&page)) {
            let words = words(&code);
            let Some(("paxosd", arguments)) = program(&words) else { continue };
            let Some(&verb) = arguments.first() else { continue };
            if !verb.chars().all(char::is_lowercase) {
                continue;
            }
            let is_listed = help.lines().any(|line| line.split_whitespace().next() == Some(verb));
            assert!(is_listed, "{page} names `{code}`, but paxosd --help lists no {verb}");
        }
    }
}

#[test]
fn the_version_is_that_of_the_changelog() {
    let version = stdout(&paxosd(&["--version"]));
    assert_eq!(version.split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
    let heading = concat!("\n## ", env!("CARGO_PKG_VERSION"), "\n");
    assert!(read("CHANGELOG.md").contains(heading), "CHANGELOG.md has no entry of this version");
}

#[test]
fn every_verb_of_run_sh_is_in_its_help() {
    let script = path("run.sh");
    let output = Command::new(&script).arg("--help").output().expect("run.sh starts");
    assert!(output.status.success(), "run.sh --help ends with {}", output.status);
    let help = stdout(&output);
    for page in pages() {
        let text = read(&page);
        let shown = commands(&text).into_iter().chain(inline_code(&text));
        for command in shown {
            let words = words(&command);
            let Some(("./run.sh", arguments)) = program(&words) else { continue };
            let Some(&verb) = arguments.first() else { continue };
            let is_listed = help.split_whitespace().any(|word| word == verb);
            assert!(is_listed, "{page} shows `{command}`, but run.sh --help names no {verb}");
        }
    }
}

#[test]
fn every_linked_file_exists() {
    let mut documents = pages();
    documents.push("crates/sim/README.md".to_owned());
    documents.push("CHANGELOG.md".to_owned());
    documents.extend(markdown_in("docs/adr"));
    for document in documents {
        let folder = Path::new(&document).parent().unwrap_or(Path::new("")).to_owned();
        for link in links(&read(&document)) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target =
                if file.is_empty() { path(&document) } else { path("").join(&folder).join(file) };
            assert!(target.exists(), "{document} links to {link}, which does not exist");
            if !anchor.is_empty() {
                let text = std::fs::read_to_string(&target).expect("a linked text is readable");
                let has = text.lines().any(|line| line.starts_with('#') && slug(line) == anchor);
                assert!(has, "{document} links to {link}, but no heading is called so");
            }
        }
    }
}

#[test]
fn every_source_file_that_is_named_exists() {
    let mut sources = Vec::new();
    for folder in ["src", "crates", "tests", "benches"] {
        sources_in(&path(folder), &mut sources);
    }
    // `node/start.rs` is short for `crates/node/src/start.rs`.
    let short = |source: &PathBuf| source.iter().filter(|part| *part != "src").collect();
    sources.extend(sources.iter().map(short).collect::<Vec<PathBuf>>());
    let mut seen = 0;
    for document in pages().into_iter().chain(markdown_in("docs/adr")) {
        for code in inline_code(&read(&document)) {
            if Path::new(&code).extension().is_some_and(|it| it == "rs") && !code.contains(' ') {
                let exists = sources.iter().any(|source| source.ends_with(&code));
                assert!(exists, "{document} names {code}, which does not exist");
                seen += 1;
            }
        }
    }
    assert!(seen > 0, "the pages name no source file");
}

#[test]
fn every_setting_that_is_named_exists() {
    let cluster = shipped();
    for document in pages() {
        let text = read(&document);
        for code in inline_code(&text) {
            let variable = code.split_once('=').map_or(code.as_str(), |(name, _)| name);
            let named = match variable.strip_prefix("PAXOSD__") {
                Some(key) => key.to_lowercase().replace("__", "."),
                None => code.clone(),
            };
            let Some((section, key)) = named.split_once('.') else { continue };
            // `events` and `log` are also variables and modules; a section holds a mapping.
            let Some(section) = cluster.get(section).filter(|it| it.is_mapping()) else { continue };
            let is_key = key.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_');
            let is_file = ["rs", "md", "yaml"].contains(&key);
            if is_key && !is_file {
                assert!(
                    section.get(key).is_some(),
                    "{document} names `{code}`, which is no setting"
                );
            }
        }
    }
}

#[test]
fn the_readme_says_how_the_tests_are_run() {
    let tests = commands(&read("README.md"));
    assert!(tests.iter().any(|command| command == "scripts/test.sh"));
}

/// The shipped configuration, with the newer settings that it shows in comments.
fn shipped() -> Value {
    let is_key = |key: &str| key.chars().all(|it| it.is_ascii_lowercase() || it == '_');
    let set = |line: &str| {
        let setting = line.strip_prefix("  # ").and_then(|it| Some((it, it.split_once(": ")?)));
        match setting {
            Some((setting, (key, value))) if is_key(key) && value.contains(" # ") => {
                format!("  {setting}\n")
            }
            Some(_) | None => format!("{line}\n"),
        }
    };
    // This whole section is newer.
    let text = read("config/cluster.yaml").replace("# tls:\n", "tls:\n");
    let text: String = text.lines().map(set).collect();
    serde_yaml::from_str(&text).expect("the shipped file is YAML")
}

fn assert_is_understood(page: &str, command: &str, arguments: &[&str]) {
    if let Some(flag @ "--version") = arguments.first().copied() {
        assert!(paxosd(&[flag]).status.success(), "{page}: `{command}` fails");
        return;
    }
    let is_order = |word: &&&str| match arguments.first() {
        Some(&"dev") => ORDERS.contains(word),
        Some(&"keys") => true,
        _ => false,
    };
    let verb: Vec<&str> = arguments
        .iter()
        .take(1)
        .chain(arguments.iter().skip(1).take(1).filter(is_order))
        .copied()
        .collect();
    let help = help(&verb);
    // What follows `--` belongs to another program.
    let own = arguments.iter().skip(1).take_while(|word| **word != "--");
    for word in own.filter(|word| word.starts_with('-')) {
        let flag = word.split_once('=').map_or(*word, |(flag, _)| flag);
        let is_listed = help
            .split(|letter: char| !(letter.is_alphanumeric() || letter == '-'))
            .any(|listed| listed == flag);
        assert!(is_listed, "{page}: `{command}`: its help names no {flag}");
    }
}

/// The help of a verb; it must exist.
fn help(verb: &[&str]) -> String {
    let output = paxosd(&[verb, &["--help"]].concat());
    assert!(output.status.success(), "paxosd {} --help: {}", verb.join(" "), output.status);
    stdout(&output)
}

fn paxosd(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_paxosd")).args(arguments).output().expect("paxosd starts")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The program of a simple command, and its arguments.
fn program(words: &[String]) -> Option<(&str, Vec<&str>)> {
    let (program, arguments) = words.split_first()?;
    Some((program, arguments.iter().map(String::as_str).collect()))
}

/// The words of a command as a shell takes them, through the end of the first simple command.
fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for letter in command.chars() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, '|' | '&' | ';') => break,
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

/// What stands between backticks in `markdown`, outside of fenced blocks.
fn inline_code(markdown: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut is_fenced = false;
    for line in markdown.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            found.extend(line.split('`').skip(1).step_by(2).map(str::to_owned));
        }
    }
    found
}

/// The links of `markdown` that lead into the repository, outside of fenced blocks.
fn links(markdown: &str) -> Vec<String> {
    let prose: String = markdown.split("```").step_by(2).collect();
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    let targets = targets.map(|(target, _)| target.to_owned());
    targets.filter(|target| !target.contains("://")).collect()
}

/// The anchor of a heading, as GitHub makes it.
fn slug(heading: &str) -> String {
    let letters = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = letters.chars().filter(|it| it.is_alphanumeric() || matches!(it, ' ' | '-' | '_'));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

/// Every page that people read to use paxosd.
fn pages() -> Vec<String> {
    PAGES.map(str::to_owned).into_iter().chain(FOLDERS.into_iter().flat_map(markdown_in)).collect()
}

fn sources_in(folder: &Path, sources: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            sources_in(&path, sources);
        } else {
            sources.push(path);
        }
    }
}

fn markdown_in(folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(path(folder)).expect("the folder exists");
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let is_markdown = |name: &String| Path::new(name).extension().is_some_and(|it| it == "md");
    names.filter(is_markdown).map(|name| format!("{folder}/{name}")).collect()
}

//! Tests the layout of `crates/cli`: each layer uses only lower layers, no command imports another
//! command, and the modules within a layer form no cycle.

use std::collections::BTreeSet;

use super::{File, leads, none, rust, without_comments_and_texts};

const SOURCES: &str = "crates/cli/src/";

/// The top-level modules, from the lowest to the highest. Each may use those before it.
const LAYERS: &[&str] =
    &["endpoint", "output", "process", "input", "args", "connect", "services", "commands"];

/// The layers whose direct children must not import each other in a cycle.
const LAYERS_WITHOUT_CYCLES: &[&str] = &["connect", "services"];

/// The number of segments in the path of a command's module, as in `commands::data::keys`.
const COMMAND_DEPTH: usize = 3;

#[test]
fn the_command_line_keeps_its_layers() {
    let files = rust();
    assert!(files.iter().any(|file| !imports(file).is_empty()), "no import was found");
    none(&violations(&files));
}

/// Returns a message for each breach of the rules in `files`.
fn violations(files: &[File]) -> Vec<String> {
    let mut messages = Vec::new();
    let mut sibling_imports = BTreeSet::new();
    for file in files {
        let Some(module) = module_of(file) else { continue };
        if height(&module).is_none() {
            messages.push(format!("{}: is in no layer that crates/tidy lists", file.name));
            continue;
        }
        for target in imports(file) {
            if let Some(rule) = broken_rule(&module, &target) {
                messages.push(format!("{}: uses {}, but {rule}", file.name, target.join("::")));
            }
            if let ([layer, from, ..], [target_layer, to, ..]) = (&module[..], &target[..])
                && layer == target_layer
                && from != to
                && LAYERS_WITHOUT_CYCLES.contains(&layer.as_str())
            {
                sibling_imports.insert((format!("{layer}::{from}"), format!("{layer}::{to}")));
            }
        }
    }
    let cyclic = sibling_imports.iter().filter(|(from, to)| leads(&sibling_imports, to, from));
    messages.extend(cyclic.map(|(from, to)| format!("{from} imports {to}, which leads back")));
    messages
}

/// Returns the rule that forbids `module` to use the path `target`, if there is one.
fn broken_rule(module: &[String], target: &[String]) -> Option<&'static str> {
    // A path in no layer is an item of `lib.rs`, which is above all layers.
    if height(target).is_none_or(|target_height| Some(target_height) > height(module)) {
        return Some("a layer may use only lower layers");
    }
    let own_command = module.get(..COMMAND_DEPTH)?;
    let is_in_commands = target.first().is_some_and(|layer| layer == "commands");
    (is_in_commands && !target.starts_with(own_command))
        .then_some("a command may use nothing else in `commands`")
}

/// Returns the position in `LAYERS` of the layer that contains `path`.
fn height(path: &[String]) -> Option<usize> {
    let layer = path.first()?;
    LAYERS.iter().position(|name| name == layer)
}

/// Returns the module path of `file`, or `None` for `lib.rs` and for files of other crates.
fn module_of(file: &File) -> Option<Vec<String>> {
    let path = file.name.strip_prefix(SOURCES)?.strip_suffix(".rs")?.trim_end_matches("/mod");
    (path != "lib").then(|| path.split('/').map(str::to_owned).collect())
}

/// Returns the paths in the code of `file` that begin with `crate::` or `super::`, each resolved
/// from the root of the crate.
fn imports(file: &File) -> Vec<Vec<String>> {
    let Some(module) = module_of(file) else { return Vec::new() };
    let code = without_comments_and_texts(&file.text);
    let test_lines = file.test_lines();
    let mut found = Vec::new();
    for (offset, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        let (before, path) = code.split_at(offset);
        if before.ends_with(|letter| letter == ':' || is_in_identifier(letter)) {
            continue;
        }
        let line = before.matches('\n').count();
        let mut start = module.clone();
        if test_lines.iter().any(|lines| lines.contains(&line)) {
            start.push("tests".to_owned());
        }
        resolve(path, start, &mut found);
    }
    found
}

/// Follows the path at the beginning of `code`, starting in the module `path`. Adds the result to
/// `found`, or one result for each member of a `{…}` group. Returns the code after the path.
fn resolve<'c>(code: &'c str, mut path: Vec<String>, found: &mut Vec<Vec<String>>) -> &'c str {
    if let Some(mut rest) = code.strip_prefix('{') {
        while !rest.is_empty() && !rest.trim_start().starts_with('}') {
            rest = resolve(rest.trim_start(), path.clone(), found);
            // Skip a rename with `as`, and the comma.
            rest = rest.trim_start_matches(|letter| letter != ',' && letter != '}');
            rest = rest.trim_start_matches(',');
        }
        return rest.trim_start().strip_prefix('}').unwrap_or_default();
    }
    let length = code.find(|letter| !is_in_identifier(letter)).unwrap_or(code.len());
    let (segment, rest) = code.split_at(length);
    match segment {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" | "" => {}
        name => path.push(name.to_owned()),
    }
    if let Some(rest) = rest.strip_prefix("::") {
        return resolve(rest, path, found);
    }
    found.push(path);
    rest
}

fn is_in_identifier(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

mod tests {
    use std::assert_matches;

    use super::*;

    /// Returns the violations in sources that are given as pairs of file name and text.
    fn violations_in(sources: &[(&str, &str)]) -> Vec<String> {
        let file = |(name, text): &(&str, &str)| File {
            name: format!("{SOURCES}{name}"),
            text: (*text).to_owned(),
            is_test: false,
        };
        violations(&sources.iter().map(file).collect::<Vec<_>>())
    }

    #[test]
    fn each_forbidden_import_is_reported() {
        for (name, text, rule) in [
            ("commands/access/certs.rs", "use crate::commands::backup::backup::x;", "a command"),
            ("commands/data/txn.rs", "use super::keys::x;", "a command"),
            ("commands/data/keys/a.rs", "use super::{b as c, super::{txn}};", "a command"),
            ("commands/data/txn.rs", "fn f() { super::super::setup::init::x() }", "a command"),
            ("services/a.rs", "use crate::{output::{a, b}, commands::run::dev};", "lower layers"),
            ("output/mod.rs", "use super::args::Format;", "lower layers"),
            ("connect/a.rs", "use crate::run;", "lower layers"),
            ("helpers.rs", "", "in no layer"),
        ] {
            let messages = violations_in(&[(name, text)]);
            assert_matches!(&messages[..], [one] if one.contains(rule), "{text}: {messages:?}");
        }
    }

    #[test]
    fn a_cycle_within_a_layer_is_reported() {
        let sources = [
            ("services/a.rs", "use super::b::X;"),
            ("services/b/inner.rs", "use crate::services::{self, c};"),
            ("services/c/mod.rs", "use super::a;"),
        ];
        assert_eq!(violations_in(&sources).len(), 3);
        none(&violations_in(&sources[..2]));
    }

    #[test]
    fn permitted_imports_are_not_reported() {
        none(&violations_in(&[
            ("commands/mod.rs", "use crate::commands::data::keys;"),
            ("commands/data/keys/import/lines.rs", "use super::super::export::KeyLine;"),
            ("commands/data/txn.rs", "use crate::{\n    output,\n    services::token,\n};"),
            ("commands/data/txn.rs", "#[cfg(test)]\nmod tests {\n    use super::*;\n}"),
            ("output/mod.rs", "// crate::commands::data"),
        ]));
    }
}

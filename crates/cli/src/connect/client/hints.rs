//! Rewrites the hints of nodes for the command line. A node's hint names HTTP parameters, but the
//! user needs the options of the running command.

use paxosd_client::Error;

use crate::output::exit::{Exit, Failure};

/// The command line options that correspond to an HTTP parameter.
pub(crate) const STALE_OPTION: &str = "--stale";
pub(crate) const TIMEOUT_OPTION: &str = "--timeout-ms";
pub(crate) const KEY_OPTION: &str = "--key";

/// Maps each HTTP parameter that a node's hint may name to its command line option. If one name
/// contains another, the longer one comes first.
const OPTION_BY_HTTP_NAME: [(&str, &str); 4] = [
    ("?consistency=stale", STALE_OPTION),
    ("consistency=stale", STALE_OPTION),
    ("timeout_ms", TIMEOUT_OPTION),
    ("Idempotency-Key", KEY_OPTION),
];

/// A part of a hint that applies only to HTTP callers, and is removed.
const HTTP_ONLY_HINT_TEXT: &str = ", or leave out `after`";

impl Failure {
    /// Adopts the hint from the node's error, with its HTTP parameters rewritten as command line
    /// options. Does nothing unless the hint names parameters, and all of them correspond to
    /// `options`. This replaces the current hint, so call it before adding other hints.
    pub(crate) fn with_option_hints(self, options: &[&str]) -> Self {
        match self
            .cause
            .as_ref()
            .and_then(|error| rewrite_parameters_as_options(error.hint()?, options))
        {
            Some(hint) => self.hint(hint),
            None => self,
        }
    }
}

/// Converts the error of a read into a failure, for a command that has `--stale` and
/// `--timeout-ms`.
pub(crate) fn read_failure(error: Error) -> Failure {
    let gap = error.skipped();
    let failure = Failure::from(error).with_option_hints(&[STALE_OPTION, TIMEOUT_OPTION]);
    let Some(gap) = gap else { return failure };
    failure
        .append_hint(&format!("the restore has lost what you had read from index {} on", gap.start))
}

/// Converts the error of a transaction into a failure. If the outcome is unknown, the failure gets
/// this `headline`, and a hint on how to retry safely.
pub(crate) fn write_failure(error: Error, headline: &str) -> Failure {
    let hint = error.idempotency_key().map_or_else(
        || "read the keys before you try again".to_owned(),
        |key| format!("to repeat it safely, run it again with --key {key:?}"),
    );
    let failure = Failure::from(error).with_option_hints(&[KEY_OPTION, TIMEOUT_OPTION]);
    if failure.exit != Exit::Unknown {
        return failure;
    }
    failure.with_headline(headline).prepend_hint(hint)
}

/// Rewrites the HTTP routes in the `hint` of `node` as commands. Returns `None` if the hint names
/// an HTTP parameter; [`Failure::with_option_hints`] handles those hints.
pub(super) fn rewrite_routes_as_commands(hint: &str, node: Option<&str>) -> Option<String> {
    if http_parameters_in(hint).next().is_some() {
        return None;
    }
    let hint = hint.replace("POST /leases", "`paxosd leases grant 30`");
    Some(match node {
        Some(name) => hint.replace("GET /", &format!("paxosd get {name} /")),
        None => hint,
    })
}

/// Rewrites the HTTP parameters in `hint` as options. Returns `None` if the hint names no
/// parameter, or one that is not among `options`.
fn rewrite_parameters_as_options(hint: &str, options: &[&str]) -> Option<String> {
    let mut named = http_parameters_in(hint).peekable();
    let fits = named.peek().is_some() && named.all(|(_, option)| options.contains(&option));
    let rewrite = |hint: String, (name, option)| hint.replace(name, option);
    fits.then(|| http_parameters_in(hint).fold(hint.replace(HTTP_ONLY_HINT_TEXT, ""), rewrite))
}

/// Returns the HTTP parameters that `hint` names, each with its option. A match inside the name of
/// a setting, such as `client.timeout_ms`, is skipped.
fn http_parameters_in(hint: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let is_named = move |name| {
        let mut before = hint.split(name).take(hint.matches(name).count());
        before.any(|text| !text.ends_with(['.', '_']))
    };
    OPTION_BY_HTTP_NAME.into_iter().filter(move |(name, _)| is_named(*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_names_an_option_only_if_the_command_has_it() {
        for (hint, option, shown) in [
            (
                "?consistency=stale reads without a quorum",
                STALE_OPTION,
                "--stale reads without a quorum",
            ),
            (
                "wait with timeout_ms, or leave out `after`",
                TIMEOUT_OPTION,
                "wait with --timeout-ms",
            ),
            (
                "ask again with the same Idempotency-Key",
                KEY_OPTION,
                "ask again with the same --key",
            ),
        ] {
            assert_eq!(rewrite_parameters_as_options(hint, &[option]).unwrap(), shown);
            assert_eq!(rewrite_parameters_as_options(hint, &["--other"]), None);
            assert_eq!(rewrite_routes_as_commands(hint, None), None);
        }
    }

    #[test]
    fn a_hint_without_an_option_is_shown_by_every_command() {
        for (hint, shown) in [
            ("GET /requests/7-1 will tell", "paxosd get client1 /requests/7-1 will tell"),
            ("raise client.timeout_ms", "raise client.timeout_ms"),
        ] {
            assert_eq!(rewrite_routes_as_commands(hint, Some("client1")).unwrap(), shown);
            assert_eq!(rewrite_parameters_as_options(hint, &[TIMEOUT_OPTION]), None);
        }
    }
}

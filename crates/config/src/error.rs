//! Configuration errors: where the mistake is, which setting it is about, and what to write
//! instead.

use std::fmt;

use strsim::levenshtein as distance;

/// Where a value comes from, which is also where to correct it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// The whole file.
    File {
        /// The file's path, as the user wrote it.
        file: String,
    },
    /// A position in the file.
    Line {
        /// The file's path, as the user wrote it.
        file: String,
        /// Line, from 1.
        line: usize,
        /// Column, from 1.
        column: usize,
    },
    /// An environment variable.
    Variable(String),
    /// The command line.
    CommandLine,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file } => f.write_str(file),
            Self::Line { file, line, column } => write!(f, "{file}:{line}:{column}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::CommandLine => f.write_str("command line"),
        }
    }
}

/// One mistake. It prints as
/// `config/cluster.yaml:14:9: nodes[3].id: 100 is over 99; write an id from 1 to 99`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {}{message}", if key.is_empty() { String::new() } else { format!("{key}: ") })]
pub struct ConfigError {
    /// Where to correct it.
    pub place: Location,
    /// The setting, such as `nodes[3].id`. Empty if the mistake is not in a single setting.
    pub key: String,
    /// What is wrong, and what to write instead.
    pub message: String,
}

/// All mistakes that were found, in the order of the file. There is at least one. Each prints as
/// one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Returns `Ok` if `errors` is empty. Otherwise returns the errors, sorted by their position in
    /// the file, with those from variables and the command line last.
    pub(super) fn ok_if_empty(mut errors: Vec<ConfigError>) -> Result<(), Self> {
        if errors.is_empty() {
            return Ok(());
        }
        errors.sort_by_key(|error| match error.place {
            Location::File { .. } => (0, 0),
            Location::Line { line, column, .. } => (line, column),
            Location::Variable(_) | Location::CommandLine => (usize::MAX, 0),
        });
        Err(Self(errors))
    }

    /// Iterates over the errors, in the order of the file.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigError> {
        self.0.iter()
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self(vec![error])
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, error) in self.0.iter().enumerate() {
            if position > 0 {
                f.write_str("\n")?;
            }
            error.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// Returns the end of an error message about the unknown `word`: `; did you mean …?` if one of the
/// `known` words is similar, and otherwise a list of all `known` words.
pub(super) fn did_you_mean<'a>(
    word: &str,
    known: impl IntoIterator<Item = &'a str> + Clone,
) -> String {
    // Allow an edit distance of a third of the letters, and at least 2 (two swapped letters) for
    // words of four letters or more. Anything further away is probably a different word.
    let letters = word.chars().count();
    let limit = if letters < 4 { 1 } else { (letters / 3).max(2) };
    let edits = |candidate: &str| {
        // If `word` is only the beginning of `candidate`, for example without the suffix `_ms`,
        // or abbreviates it, count that as one edit.
        let is_prefix = letters > 2 && candidate.starts_with(word);
        let is_short_form = is_prefix || is_abbreviation(word, candidate);
        if is_short_form { 1 } else { distance(word, candidate) }
    };
    let closest = known
        .clone()
        .into_iter()
        .map(|candidate| (edits(candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min();
    if let Some((_, candidate)) = closest {
        format!("; did you mean `{candidate}`?")
    } else {
        let list: Vec<&str> = known.into_iter().collect();
        format!("; choose one of: {}", list.join(", "))
    }
}

/// Returns whether `word` is `key` with some of its parts shortened, such as `cert_file` for
/// `certificate_file`.
pub(super) fn is_abbreviation(word: &str, key: &str) -> bool {
    let shortens =
        |(short, long): (&str, &str)| short == long || short.len() > 2 && long.starts_with(short);
    word.contains('_')
        && word.split('_').count() == key.split('_').count()
        && word.split('_').zip(key.split('_')).all(shortens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_distance_counts_wrong_letters() {
        for (left, right, edits) in
            [("", "", 0), ("abc", "abc", 0), ("hearbeat", "heartbeat", 1), ("kitten", "sitting", 3)]
        {
            assert_eq!(distance(left, right), edits, "{left} {right}");
            assert_eq!(distance(right, left), edits, "{right} {left}");
        }
    }

    #[test]
    fn a_similar_word_is_suggested_and_otherwise_the_list() {
        let known = ["heartbeat_ms", "timeout_ms"];
        assert_eq!(did_you_mean("hearbeat_ms", known), "; did you mean `heartbeat_ms`?");
        assert_eq!(did_you_mean("timeout", known), "; did you mean `timeout_ms`?");
        assert_eq!(did_you_mean("colour", known), "; choose one of: heartbeat_ms, timeout_ms");
    }
}

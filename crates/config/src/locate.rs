//! Finds the line and column of a setting, so that every error can show its location.
//!
//! `serde_yaml` exposes positions only in its errors. So this module parses the text again, walks
//! to the setting, and deliberately fails there. Unlike a text search, that handles every YAML
//! style, comments, quotes and anchors.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// One step of a path: a key in a mapping, or an item in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PathStep {
    Key(String),
    Item(usize),
}

/// The path of a setting from the top of the file, such as `nodes[3].id`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct KeyPath(Vec<PathStep>);

impl KeyPath {
    /// The path of `key` at the top of the file.
    pub(super) fn top(key: &str) -> Self {
        Self::default().key(key)
    }

    /// Returns the path of `key` inside the mapping at this path.
    pub(super) fn key(&self, key: &str) -> Self {
        self.with_step(PathStep::Key(key.to_owned()))
    }

    /// Returns the path of an item of the list at this path. The first item has number 0.
    pub(super) fn item(&self, item: usize) -> Self {
        self.with_step(PathStep::Item(item))
    }

    /// The last key of the path. Empty if the path is empty or ends with a list item.
    pub(super) fn last_key(&self) -> &str {
        match self.0.last() {
            Some(PathStep::Key(key)) => key,
            Some(PathStep::Item(_)) | None => "",
        }
    }

    fn with_step(&self, step: PathStep) -> Self {
        let mut steps = self.0.clone();
        steps.push(step);
        Self(steps)
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, step) in self.0.iter().enumerate() {
            match step {
                PathStep::Key(key) if position == 0 => f.write_str(key)?,
                PathStep::Key(key) => write!(f, ".{key}")?,
                PathStep::Item(item) => write!(f, "[{item}]")?,
            }
        }
        Ok(())
    }
}

/// Returns the line and column of `path` in `text`, both counted from 1. If the setting is absent,
/// returns the location of the enclosing section or list. `text` must be valid YAML.
pub(super) fn locate(text: &str, path: &KeyPath) -> (usize, usize) {
    for length in (1..=path.0.len()).rev() {
        let steps = path.0.get(..length).unwrap_or_default();
        let walked = FailAtPath(steps).deserialize(serde_yaml::Deserializer::from_str(text));
        if let Some(location) = walked.err().and_then(|error| error.location()) {
            return (location.line(), location.column());
        }
    }
    (1, 1)
}

/// A visitor that follows the remaining steps of a path, and fails at the target so that the error
/// carries the target's position.
struct FailAtPath<'a>(&'a [PathStep]);

impl<'de> DeserializeSeed<'de> for FailAtPath<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

/// A value that is neither a mapping nor a list causes serde's default error, which also has a
/// position.
impl<'de> Visitor<'de> for FailAtPath<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the key sought")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Some((PathStep::Key(key), rest)) = self.0.split_first() else {
            return Err(A::Error::custom("found"));
        };
        while let Some(matches) =
            map.next_key_seed(KeyMatcher { key, is_last_step: rest.is_empty() })?
        {
            if matches {
                map.next_value_seed(FailAtPath(rest))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Some((PathStep::Item(wanted_index), rest)) = self.0.split_first() else {
            return Err(A::Error::custom("found"));
        };
        for _ in 0..*wanted_index {
            if items.next_element::<IgnoredAny>()?.is_none() {
                return Ok(());
            }
        }
        items.next_element_seed(FailAtPath(rest))?;
        // Read the rest of the list, because the reader reports an error otherwise.
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }
}

/// A visitor that reads a mapping key, and returns whether it equals `key`. If it does and this is
/// the last step of the path, fails instead, so that the error carries the key's position.
struct KeyMatcher<'a> {
    key: &'a str,
    is_last_step: bool,
}

impl<'de> DeserializeSeed<'de> for KeyMatcher<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, key: D) -> Result<bool, D::Error> {
        key.deserialize_str(self)
    }
}

impl Visitor<'_> for KeyMatcher<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, found: &str) -> Result<bool, E> {
        match found == self.key {
            true if self.is_last_step => Err(E::custom("found")),
            matches => Ok(matches),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# nodes: not here
cluster: {name: paxos, \"odd: key\": 1}
nodes:   # the list
  - name: a   # id: not here either
    id: 1
  - {name: 'b', id: 2}
  -
    \"name\": |
      id: 9
    'id': 3
same: &x {id: 4}
again: *x
";

    #[test]
    fn a_key_is_found_in_all_styles_of_yaml() {
        let node = |item: usize| KeyPath::top("nodes").item(item);
        for (path, line, column) in [
            (KeyPath::top("cluster"), 2, 1),
            (KeyPath::top("cluster").key("name"), 2, 11),
            (KeyPath::top("cluster").key("odd: key"), 2, 24),
            (KeyPath::top("nodes"), 3, 1),
            (node(0), 4, 5),
            (node(0).key("id"), 5, 5),
            (node(1), 6, 5),
            (node(1).key("id"), 6, 17),
            (node(2).key("id"), 10, 5),
        ] {
            assert_eq!(locate(TEXT, &path), (line, column), "{path}");
        }
    }

    #[test]
    fn a_missing_key_is_located_at_the_section_around_it() {
        for (path, line, column) in [
            (KeyPath::top("cluster").key("size"), 2, 1),
            (KeyPath::top("nodes").item(1).key("host"), 6, 5),
            (KeyPath::top("nodes").item(7), 3, 1),
            (KeyPath::top("election").key("timeout_ms"), 1, 1),
        ] {
            assert_eq!(locate(TEXT, &path), (line, column), "{path}");
        }
    }

    #[test]
    fn a_path_prints_as_an_operator_would_write_it() {
        assert_eq!(KeyPath::top("nodes").item(3).key("id").to_string(), "nodes[3].id");
    }
}

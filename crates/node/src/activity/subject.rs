//! Finds the caller and the folder under which a call is counted.
//!
//! A *folder* is empty, or is the beginning of a key up to a slash. Two more names stand for calls
//! that concern no key. They do not end with a slash, so no folder can have them.

use std::net::IpAddr;
use std::sync::Arc;

use paxosd_core::kv::{KeyRange, Named};
use paxosd_http::Caller;

use crate::audit::Origin;

/// Takes the place of a folder for the values of the list that have no name.
pub(super) const LIST: &str = "list";

/// Takes the place of a folder for leases.
pub(super) const LEASES: &str = "leases";

/// Deeper folders are counted with their parent at this depth. A leading slash counts as a level.
const FOLDER_LEVELS_MAX: usize = 6;

/// A folder with a longer name is counted with its nearest parent that fits.
const FOLDER_BYTES_MAX: usize = 160;

/// Who has made a call.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallerId {
    /// A user, a token or a certificate.
    Named(Arc<str>),
    /// A caller without a name.
    Address(IpAddr),
    /// A caller without a name at a Unix socket.
    Local,
    /// Any number of callers that are not counted separately.
    Others,
}

impl CallerId {
    /// Returns who has made the API call that this task serves. Returns `None` for the node's own
    /// work.
    pub(crate) fn current() -> Option<Self> {
        Origin::current().map(Self::of)
    }

    pub(super) fn of(origin: Origin) -> Self {
        match origin.caller {
            Caller::Named(name) => Self::Named(name),
            Caller::Anybody | Caller::Node => origin.address.map_or(Self::Local, Self::Address),
        }
    }

    /// Returns the name that reports show, or `None` for [`CallerId::Others`].
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Self::Named(name) => Some(name.to_string()),
            Self::Address(address) => Some(address.to_string()),
            Self::Local => Some("(local)".to_owned()),
            Self::Others => None,
        }
    }
}

/// Returns the folder of `key`. A folder whose name is not UTF-8 is counted with its nearest parent
/// whose name is.
pub(super) fn folder_of_key(key: &[u8]) -> &str {
    let beginning = key.get(..FOLDER_BYTES_MAX).unwrap_or(key);
    let text = beginning.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let slashes = text.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
    let last_slash = slashes.take(FOLDER_LEVELS_MAX).last();
    last_slash.and_then(|(position, _)| text.get(..=position)).unwrap_or_default()
}

/// Returns the deepest folder that contains all of `keys`.
pub(crate) fn folder_of_range(keys: &KeyRange) -> &str {
    match keys {
        KeyRange::One(key) => folder_of_key(key),
        KeyRange::From(_) => "",
        KeyRange::Between(first, end) => {
            let mut folder = folder_of_key(first);
            while !ends_within(folder, end) {
                folder = parent_of(folder);
            }
            folder
        }
    }
}

/// Returns the folder of a value in its `stored` form, which has its name if it is an event.
pub(crate) fn folder_of_value(stored: &[u8]) -> &str {
    Named::split(stored).map_or(LIST, |(name, _)| folder_of_key(name))
}

/// Returns the folder that contains `folder`. The top level, [`LIST`] and [`LEASES`] are their own
/// parents.
pub(super) fn parent_of(folder: &str) -> &str {
    let Some(without_slash) = folder.strip_suffix('/') else { return folder };
    without_slash.rfind('/').and_then(|position| folder.get(..=position)).unwrap_or_default()
}

/// Returns whether a range that begins in `folder`, and stops before `end`, stays in that folder.
fn ends_within(folder: &str, end: &[u8]) -> bool {
    let Some(without_slash) = folder.strip_suffix('/') else { return true };
    // The digit 0 follows the slash, so it ends the range of the whole folder.
    matches!(end.strip_prefix(without_slash.as_bytes()), Some([b'/', ..] | [b'0']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_text_of_bounded_length_and_depth() {
        assert_eq!(folder_of_key(b"color"), "");
        assert_eq!(folder_of_key(b"orders/7/total"), "orders/7/");
        assert_eq!(folder_of_key(b"orders/\xff/total"), "orders/");
        assert_eq!(folder_of_key(b"1/2/3/4/5/6/7/8"), "1/2/3/4/5/6/");
        assert_eq!(folder_of_key(format!("a/{}/c", "é".repeat(200)).as_bytes()), "a/");
    }

    #[test]
    fn a_range_belongs_to_the_folder_that_contains_all_of_it() {
        let folder = |first: &'static str, end: &'static str| {
            folder_of_range(&KeyRange::new(first.into(), end.into())).to_owned()
        };
        assert_eq!(folder("/registry/pods/", "/registry/pods0"), "/registry/pods/");
        // Kubernetes reads its next page like this.
        assert_eq!(folder("/registry/pods/web/a\0", "/registry/pods0"), "/registry/pods/");
        assert_eq!(folder("orders/1", "orders/5"), "orders/");
        assert_eq!(folder("carts/1", "orders/5"), "");
        assert_eq!(folder("carts/1", "\0"), "");
    }
}

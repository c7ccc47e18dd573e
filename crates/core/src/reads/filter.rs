//! Decides which events a reader of the whole list does not get.
//!
//! Only a caller that may write all keys can append a value without a name, so readers trust such
//! values. A caller that is limited to a prefix can append events to the same list. By default, a
//! reader must not find those among the values.

use crate::kv::{Named, Sender};

/// Which values of the list a read returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filter {
    /// All values.
    All,
    /// All values but the events that are known to come from a limited caller.
    NotLimited,
    /// Only the values that are known to come from a caller that may write all keys.
    Unlimited,
    /// Only the values without a name.
    Unnamed,
}

impl Filter {
    /// Returns the filter of a read that names none. An event with an unknown sender may come from
    /// a limited caller, so it is left out, unless anybody may append any value anyway.
    #[must_use]
    pub const fn by_default(has_access_control: bool) -> Self {
        if has_access_control { Self::Unlimited } else { Self::NotLimited }
    }

    /// Returns whether the read leaves out a value, which is given in its `stored` form.
    #[must_use]
    pub fn omits(self, stored: &[u8]) -> bool {
        Named::sender(stored).is_some_and(|sender| match self {
            Self::All => false,
            Self::NotLimited => sender == Sender::Limited,
            Self::Unlimited => sender != Sender::Unlimited,
            Self::Unnamed => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::kv::Scope;

    #[test]
    fn an_event_is_left_out_if_it_may_come_from_a_limited_caller() {
        let old = Named::join(b"guests/a", b"1").unwrap();
        let sent = |scope: &Scope| Named::sent_by(&old, Sender::of(scope));
        let guest = Scope::of(&["guests/".into()], &[Bytes::new()]);
        let values = [Bytes::from("1"), sent(&Scope::ALL), old.clone(), sent(&guest)];
        for (filter, expected) in [
            (Filter::All, [false, false, false, false]),
            (Filter::by_default(false), [false, false, false, true]),
            (Filter::by_default(true), [false, false, true, true]),
            (Filter::Unnamed, [false, true, true, true]),
        ] {
            assert_eq!(values.each_ref().map(|value| filter.omits(value)), expected, "{filter:?}");
        }
        assert!(values.into_iter().all(|value| Named::json_of(value) == "1"));
    }
}

//! The outcome of a command: one type for the state machine, the gateways and their callers.

use crate::kv::Refusal;
use crate::types::{Index, Revision};

/// The outcome of a command, as far as it is known.
///
/// Learners report the outcomes from `Opened` to `TargetForgotten` for commands that they have
/// delivered, and `Forgotten` for a late copy. The others describe an undelivered command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The command opened its session.
    Opened,
    /// The command was applied, and has appended its values at these indices.
    Applied {
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
    },
    /// An earlier command with the same idempotency key has written the same values, at these
    /// indices. This command applied nothing.
    Repeated {
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
    },
    /// An earlier command with the same idempotency key has written other values. This command
    /// applied nothing.
    KeyReused,
    /// The command has lines of a file that is already past them, and their idempotency key is not
    /// remembered. This command applied nothing.
    AlreadySent {
        /// The number of the file's last appended line.
        last_line: u64,
    },
    /// The command is a line of a stream, and was not applied because an earlier line was not. From
    /// a learner, this concerns only one attempt. From a gateway, it is final.
    OutOfOrder,
    /// The command was a request to the key-value store, and was applied.
    Keys {
        /// The revision before the request.
        before: Revision,
        /// The revision after the request. Equal to `before` if the request changed nothing.
        after: Revision,
    },
    /// The key-value store refused the command, or the caller's credentials were not valid. The
    /// command changed nothing.
    KeysRefused(Refusal),
    /// The command was not applied and never will be. This is certain: it was never proposed, or it
    /// was cancelled first.
    NotApplied,
    /// The command was not applied this time, because its session is not open. Older learners also
    /// report this in place of [`Outcome::Forgotten`].
    Refused,
    /// The command was a cancellation. Its target was already applied, at these indices.
    TargetApplied {
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
    },
    /// The command was a cancellation. Its target was a request to the key-value store, and was
    /// already applied.
    TargetKeys {
        /// The store's revision before the targeted request.
        before: Revision,
        /// The store's revision after the targeted request.
        after: Revision,
    },
    /// The command was a cancellation. Its target was not applied, and never will be.
    TargetNotApplied,
    /// The command was a cancellation, and the outcome of its target is not known. The target will
    /// not be applied from now on.
    ///
    /// The learners have forgotten the target's session, or have dropped the outcome because the
    /// gateway already had it. It can also mean that the target's session is not open yet.
    TargetForgotten,
    /// The learner has not seen the command in a chosen slot yet.
    Pending,
    /// The command may have been applied, or may be applied later.
    Unknown,
    /// The outcome was known and is forgotten. The command will not be applied from now on.
    Forgotten,
}

impl Outcome {
    /// Returns whether this outcome belongs to a key-value request. That includes a cancellation
    /// which found its key-value request already applied.
    #[must_use]
    pub const fn is_of_keys(self) -> bool {
        matches!(self, Self::Keys { .. } | Self::KeysRefused(_) | Self::TargetKeys { .. })
    }

    /// Returns whether a stream goes on after a line with this outcome. It does if the line is in
    /// the list, or may have been. A reused key shows that the stream is another file.
    #[must_use]
    pub const fn continues_stream(self) -> bool {
        matches!(self, Self::Applied { .. } | Self::Repeated { .. } | Self::AlreadySent { .. })
    }

    /// Converts the outcome of a cancellation into the outcome of its target. Returns any other
    /// outcome unchanged.
    #[must_use]
    pub const fn of_target(self) -> Self {
        if let Self::TargetApplied { first, last } = self {
            Self::Applied { first, last }
        } else if let Self::TargetKeys { before, after } = self {
            Self::Keys { before, after }
        } else if matches!(self, Self::TargetNotApplied) {
            Self::NotApplied
        } else if matches!(self, Self::TargetForgotten) {
            Self::Forgotten
        } else {
            self
        }
    }

    /// Whether this is the result of a cancellation, which reports what became of the command to be
    /// cancelled.
    #[must_use]
    pub const fn is_of_target(self) -> bool {
        matches!(
            self,
            Self::TargetApplied { .. }
                | Self::TargetKeys { .. }
                | Self::TargetNotApplied
                | Self::TargetForgotten
        )
    }

    /// The first and the last index of the command's values, if they were appended.
    #[must_use]
    pub const fn indices(self) -> Option<(Index, Index)> {
        match self {
            Self::Applied { first, last }
            | Self::Repeated { first, last }
            | Self::TargetApplied { first, last } => Some((first, last)),
            Self::Opened
            | Self::KeyReused
            | Self::AlreadySent { .. }
            | Self::OutOfOrder
            | Self::Keys { .. }
            | Self::KeysRefused(_)
            | Self::NotApplied
            | Self::Refused
            | Self::TargetKeys { .. }
            | Self::TargetNotApplied
            | Self::TargetForgotten
            | Self::Pending
            | Self::Unknown
            | Self::Forgotten => None,
        }
    }

    /// Returns the store's revision after an applied key-value request, or `None` for other
    /// outcomes. For a cancellation, this refers to the targeted request.
    #[must_use]
    pub const fn revision(self) -> Option<Revision> {
        if let Self::Keys { after, .. } | Self::TargetKeys { after, .. } = self {
            Some(after)
        } else {
            None
        }
    }

    /// Returns the name of the outcome in responses to callers.
    #[must_use]
    pub const fn state(self) -> &'static str {
        match self {
            Self::Applied { .. }
            | Self::Repeated { .. }
            | Self::Keys { .. }
            | Self::TargetApplied { .. }
            | Self::TargetKeys { .. } => "applied",
            Self::Opened
            | Self::KeyReused
            | Self::AlreadySent { .. }
            | Self::OutOfOrder
            | Self::KeysRefused(_)
            | Self::NotApplied
            | Self::Refused
            | Self::TargetNotApplied => "not_applied",
            Self::Pending => "pending",
            Self::Unknown | Self::Forgotten | Self::TargetForgotten => "unknown",
        }
    }

    /// Returns the label of the outcome in the metrics, which distinguish more outcomes than
    /// [`Outcome::state`].
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Repeated { .. } => "repeated",
            Self::KeyReused | Self::AlreadySent { .. } => "key_reused",
            Self::TargetApplied { .. }
            | Self::TargetKeys { .. }
            | Self::TargetNotApplied
            | Self::TargetForgotten => "settled",
            Self::Opened
            | Self::OutOfOrder
            | Self::Applied { .. }
            | Self::Keys { .. }
            | Self::KeysRefused(_)
            | Self::NotApplied
            | Self::Refused
            | Self::Pending
            | Self::Unknown
            | Self::Forgotten => self.state(),
        }
    }
}

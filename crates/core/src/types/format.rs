//! The format version: which operations, records and message fields a binary can read.

use std::error::Error;
use std::{fmt, io, iter};

/// A version of the format in which nodes store and exchange data. Version 1 is that of the first
/// release.
///
/// A binary reads its own version and all earlier ones. The log says which version is *in force*:
/// nodes write nothing that needs a later version, so an older binary can still take over during a
/// rolling upgrade. See docs/internals/protocol.md, "Format versions".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FormatVersion(u32);

impl FormatVersion {
    /// The version of the first release.
    pub const FIRST: Self = Self(1);

    /// The version that adds membership changes.
    pub const MEMBERS: Self = Self(3);

    /// The version in which learners delete old values, and get snapshots from each other.
    pub const SNAPSHOTS: Self = Self(4);

    /// The version that adds the key-value store.
    pub const KEYS: Self = Self(5);

    /// The version in which the key-value store may take 512 MiB, and gateways read keys over the
    /// links between nodes.
    pub const MANY_KEYS: Self = Self(6);

    /// The version in which the revision of the key-value store can jump ahead, as after an import.
    pub const JUMPS: Self = Self(7);

    /// The version in which messages to and from the leader can go through a relay.
    pub const DETOURS: Self = Self(7);

    /// The version in which commands in the log set the size limit of the key-value store, and
    /// expire its old revisions.
    pub const QUOTAS: Self = Self(7);

    /// The version in which a request can be limited to the key prefixes that its caller may
    /// access.
    pub const SCOPES: Self = Self(7);

    /// The version in which learners push watch events to client nodes. From this version on, a
    /// learner also declines a read that arrives over a node-to-node link if the read would take
    /// long.
    pub const HUBS: Self = Self(7);

    /// The version in which a learner moves old appended values out of its log into separate value
    /// files.
    pub const VOLUMES: Self = Self(7);

    /// The version in which acceptors and learners mark the frames in their segment files with a
    /// random number (salt), and learners repair each other's damaged files.
    pub const REPAIRS: Self = Self(8);

    /// The version in which the log records which configuration file was last applied.
    pub const RECORDS: Self = Self(8);

    /// The version in which the log stores users. Requests then carry a pass, which proves that a
    /// node has checked the caller's permissions.
    pub const USERS: Self = Self(8);

    /// The version in which a transaction can carry size limits of its own.
    pub const LARGE_TXNS: Self = Self(8);

    /// The version in which a new store derives its cluster id from the first epoch, and not from
    /// the cluster's name.
    pub const OWN_IDS: Self = Self(8);

    /// The version in which using a login token can extend its lifetime.
    pub const PROLONGED_LOGINS: Self = Self(9);

    /// The version in which an epoch can list the cluster's machines with their addresses.
    pub const MACHINES: Self = Self(9);

    /// The version in which a transaction can append to the list of values, and have an idempotency
    /// key.
    pub const TXN_EXTRAS: Self = Self(9);

    /// The version in which an epoch keeps a machine's old address while that machine moves to a
    /// new one.
    pub const OPEN_MOVES: Self = Self(10);

    /// The version in which the log counts leader changes, which etcd's clients see as `raft_term`.
    pub const TERMS: Self = Self(10);

    /// The version in which appended values can have names, and carry the leader's timestamp.
    pub const EVENTS: Self = Self(10);

    /// The version in which a user can have two tokens during a token rotation.
    pub const ROTATIONS: Self = Self(10);

    /// The version in which each version of a key records its time and its caller.
    pub const AUTHORS: Self = Self(11);

    /// The version in which a write to the list can carry guards: the owner of its idempotency key,
    /// the previous line of its stream, and its lines of a file.
    pub const GUARDS: Self = Self(12);

    /// The version in which a snapshot has the digests of the slots near each change of the leader.
    pub const LANDMARKS: Self = Self(12);

    /// The version in which the log records the tokens that were removed from the token files.
    pub const REMOVED_TOKENS: Self = Self(12);

    /// The version in which one revision can both put and delete a key.
    pub const REPEATED_CHANGES: Self = Self(12);

    /// The highest version that this binary reads and writes.
    pub const NEWEST: Self = Self(12);

    /// Returns the version with this number. Binaries of the first release send no version, which
    /// decodes as 0, so 0 means [`Self::FIRST`].
    #[must_use]
    pub const fn new(number: u32) -> Self {
        if number == 0 { Self::FIRST } else { Self(number) }
    }

    /// The version as a plain number.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl Default for FormatVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The error for stored data that a newer binary wrote, with its format version if that is known.
///
/// Such data is not damaged, so nothing may quarantine, repair or replace it. Report this error
/// only for bytes whose checksum is correct: a flipped bit can look like a higher version too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewerFormat(pub Option<FormatVersion>);

impl NewerFormat {
    /// The words with which the message begins, by which `paxosd why` recognizes it.
    pub const WORDS: &str = "a newer version of paxosd wrote it";

    /// Returns whether `error` or one of its causes is an I/O error that wraps this error.
    #[must_use]
    pub fn is_cause_of(error: &(dyn Error + 'static)) -> bool {
        let causes = iter::successors(Some(error), |&error| error.source());
        causes
            .filter_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref())
            .any(|wrapped| wrapped.is::<Self>() || Self::is_cause_of(wrapped))
    }
}

impl fmt::Display for NewerFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::WORDS)?;
        if let Some(version) = self.0 {
            write!(f, " in format version {version}")?;
        }
        let newest = FormatVersion::NEWEST;
        write!(f, ", and this binary reads formats up to {newest}: run the newer version")
    }
}

impl Error for NewerFormat {}

impl From<NewerFormat> for io::Error {
    fn from(newer: NewerFormat) -> Self {
        Self::other(newer)
    }
}

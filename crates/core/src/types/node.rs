//! Node ids, typed by role, and the id of a storage directory.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, de};
use uuid::Uuid;

/// A node's number, 1 to 99. It fits in the last two digits of a `proposal_number`, which name the
/// proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct NodeId(u8);

/// The number is not between 1 and 99.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("node id {0} is not between 1 and 99")]
pub struct NodeIdError(pub u64);

impl NodeId {
    /// The largest possible id.
    pub const MAX: u8 = 99;

    /// Checks that `number` can be a node id.
    ///
    /// # Errors
    /// If `number` is not between 1 and 99.
    pub fn new(number: u64) -> Result<Self, NodeIdError> {
        match u8::try_from(number) {
            Ok(id) if (1..=Self::MAX).contains(&id) => Ok(Self(id)),
            _ => Err(NodeIdError(number)),
        }
    }

    /// The id as a plain number.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::new(u64::deserialize(from)?).map_err(de::Error::custom)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

macro_rules! typed_id {
    ($type:ident, $what:literal) => {
        #[doc = concat!("The id of ", $what, ".")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub NodeId);

        impl $type {
            /// Returns the plain node id, without the role.
            #[must_use]
            pub const fn node(self) -> NodeId {
                self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

typed_id!(ProposerId, "a proposer");
typed_id!(AcceptorId, "an acceptor");
typed_id!(LearnerId, "a learner");

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Takes part in leader elections. The leader proposes commands.
    Proposer,
    /// Votes on proposals, and stores its votes on disk.
    Acceptor,
    /// Learns the chosen values, stores them and serves reads.
    Learner,
    /// Accepts requests from callers and forwards them to the leader.
    Client,
}

/// The word is not the name of a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown role `{0}`; write proposer, acceptor, learner or client")]
pub struct RoleError(pub String);

impl Role {
    /// The name of the role in configuration, HTTP and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Proposer => "proposer",
            Self::Acceptor => "acceptor",
            Self::Learner => "learner",
            Self::Client => "client",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = RoleError;

    fn from_str(word: &str) -> Result<Self, RoleError> {
        match word {
            "proposer" => Ok(Self::Proposer),
            "acceptor" => Ok(Self::Acceptor),
            "learner" => Ok(Self::Learner),
            "client" => Ok(Self::Client),
            other => Err(RoleError(other.to_owned())),
        }
    }
}

/// The id of a storage directory, drawn when the directory is created. If a directory is deleted
/// and created again, it gets a new id. So an acceptor that has lost its votes cannot vote in the
/// old one's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StorageId(pub Uuid);

impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

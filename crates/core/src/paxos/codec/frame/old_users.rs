//! The Protobuf body of the messages `Joins` and `Users`, which share a kind.

use prost::Message;

use crate::paxos::message::ToProposer;
use crate::paxos::old_users::{ComparedUsers, UsersMark, UsersReport};
use crate::types::{EpochDigest, Revision};

/// A [`UsersReport`], or the message `Joins` if it is empty.
#[derive(Clone, PartialEq, Message)]
pub(super) struct JoinsBody {
    #[prost(message, optional, tag = "1")]
    restored: Option<Restored>,
    #[prost(message, optional, tag = "2")]
    old: Option<Old>,
}

/// See [`UsersReport::Restored`].
#[derive(Clone, PartialEq, Message)]
struct Restored {
    #[prost(fixed64, tag = "1")]
    epoch: u64,
    #[prost(message, required, tag = "2")]
    own: Mark,
    #[prost(bool, tag = "3")]
    is_waived: bool,
    #[prost(message, repeated, tag = "4")]
    marks: Vec<Mark>,
}

/// See [`UsersReport::Old`].
#[derive(Clone, PartialEq, Message)]
struct Old {
    #[prost(bool, tag = "1")]
    is_read: bool,
    #[prost(message, repeated, tag = "2")]
    marks: Vec<Mark>,
    #[prost(bool, tag = "3")]
    only_joins: bool,
}

/// See [`UsersMark`].
#[derive(Clone, Copy, PartialEq, Message)]
struct Mark {
    #[prost(uint64, tag = "1")]
    level_ms: u64,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(fixed64, tag = "4")]
    digest: u64,
}

impl From<&UsersReport> for JoinsBody {
    fn from(report: &UsersReport) -> Self {
        match report {
            UsersReport::Restored { epoch, own, compared } => {
                let restored = Restored {
                    epoch: epoch.0,
                    own: own.into(),
                    is_waived: compared.is_waived,
                    marks: compared.marks.iter().map(Into::into).collect(),
                };
                Self { restored: Some(restored), old: None }
            }
            UsersReport::Old { marks, only_joins } => {
                let old = Old {
                    is_read: marks.is_some(),
                    marks: marks.iter().flatten().map(Into::into).collect(),
                    only_joins: *only_joins,
                };
                Self { restored: None, old: Some(old) }
            }
        }
    }
}

impl From<JoinsBody> for ToProposer {
    fn from(body: JoinsBody) -> Self {
        let convert = |marks: Vec<Mark>| marks.into_iter().map(UsersMark::from).collect();
        let report = if let Some(Restored { epoch, own, is_waived, marks }) = body.restored {
            let compared = ComparedUsers { is_waived, marks: convert(marks) };
            UsersReport::Restored { epoch: EpochDigest(epoch), own: own.into(), compared }
        } else if let Some(Old { is_read, marks, only_joins }) = body.old {
            UsersReport::Old { marks: is_read.then(|| convert(marks)), only_joins }
        } else {
            return Self::Joins;
        };
        Self::Users(Box::new(report))
    }
}

impl From<&UsersMark> for Mark {
    fn from(&UsersMark { level_ms, revision, version, digest }: &UsersMark) -> Self {
        Self { level_ms, revision: revision.get(), version, digest }
    }
}

impl From<Mark> for UsersMark {
    fn from(Mark { level_ms, revision, version, digest }: Mark) -> Self {
        Self { level_ms, revision: Revision::new(revision), version, digest }
    }
}

//! Decides from the files in a data directory whether a start begins or continues a takeover.

use crate::types::planted::{Bug, planted};

/// Where the files are with which etcd has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdFiles {
    /// The directory has no such files.
    Absent,
    /// The files are where etcd expects them.
    InPlace,
    /// Some files are in place, and a takeover has moved others aside.
    PartlyMoved,
    /// A takeover has moved all files aside.
    Moved,
}

/// What paxosd has stored in the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnFiles {
    /// The directory has neither a decision nor data.
    Absent,
    /// The directory has the decision of a takeover, and no node has run since.
    Decision,
    /// Nodes have run in the directory, or a backup was restored into it.
    Data,
}

/// What a start does about etcd's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Beginning {
    /// There is nothing to take over.
    Normal,
    /// Read etcd's files, and follow [`next_step`](super::next_step).
    TakeOver,
    /// Complete an interrupted [`Step::Finish`](super::Step::Finish) with the stored decision.
    Finish,
    /// Refuse to start: etcd and paxosd may both have confirmed writes in this directory.
    RefuseTwoStores,
    /// Refuse to start: paxosd's data is gone, and the files that were moved aside are older.
    RefuseMovedFiles,
}

impl Beginning {
    /// Decides what a start does. `is_fenced` says whether the directory has the file that keeps
    /// etcd from starting.
    #[must_use]
    pub fn decide(etcd: EtcdFiles, own: OwnFiles, is_fenced: bool) -> Self {
        use EtcdFiles::{InPlace, Moved, PartlyMoved};
        match (etcd, own) {
            (EtcdFiles::Absent, OwnFiles::Absent) | (EtcdFiles::Absent | Moved, OwnFiles::Data) => {
                Self::Normal
            }
            (InPlace | PartlyMoved, OwnFiles::Data) if planted(Bug::StartBesideEtcd) => {
                Self::Normal
            }
            (InPlace | PartlyMoved, OwnFiles::Data) => Self::RefuseTwoStores,
            (InPlace, OwnFiles::Decision) if planted(Bug::TrustStoredDecision) => Self::Finish,
            (InPlace, OwnFiles::Absent | OwnFiles::Decision) => Self::TakeOver,
            // Without the fence, the files in place may be those of a new etcd.
            (PartlyMoved, OwnFiles::Decision) if !is_fenced && !planted(Bug::FinishBesideEtcd) => {
                Self::RefuseTwoStores
            }
            (EtcdFiles::Absent | PartlyMoved | Moved, OwnFiles::Decision) => Self::Finish,
            (PartlyMoved | Moved, OwnFiles::Absent) => Self::RefuseMovedFiles,
        }
    }
}

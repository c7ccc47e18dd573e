//! How the voting members change, in which systems, and under which load.

use serde::{Deserialize, Serialize};

use super::cell::{Cell, Work};
use super::system::System;

/// Who writes meanwhile.
pub(crate) const LOAD: Cell = Cell { work: Work::Write, clients: 64 };

/// The systems, in the order in which they take turns. How etcd is talked to makes no difference.
pub(crate) const SYSTEMS: [System; 2] = [System::Paxosd, System::EtcdHttp];

/// What changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    Nothing,
    OneOfThree,
    AllThree,
    ThreeToFive,
    FiveToThree,
}

/// In the order in which one cluster goes through them.
pub(crate) const CHANGES: [Change; 5] = [
    Change::Nothing,
    Change::OneOfThree,
    Change::AllThree,
    Change::ThreeToFive,
    Change::FiveToThree,
];

impl Change {
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::OneOfThree => "one of three replaced",
            Self::AllThree => "all three replaced",
            Self::ThreeToFive => "three become five",
            Self::FiveToThree => "five become three",
        }
    }

    /// The acceptors of paxosd that vote afterwards.
    pub(crate) const fn acceptors(self) -> &'static [&'static str] {
        match self {
            Self::OneOfThree => &["acceptor2", "acceptor3", "acceptor4"],
            Self::AllThree => &["acceptor1", "acceptor5", "acceptor6"],
            Self::ThreeToFive => &["acceptor1", "acceptor2", "acceptor3", "acceptor5", "acceptor6"],
            Self::Nothing | Self::FiveToThree => &["acceptor1", "acceptor2", "acceptor3"],
        }
    }

    /// etcd changes one member at a time.
    pub(crate) fn is_done_by(self, system: System) -> bool {
        system == System::Paxosd || matches!(self, Self::Nothing | Self::OneOfThree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_a_cluster_differs_from_the_one_before() {
        for pair in CHANGES.windows(2) {
            assert_ne!(pair[0].acceptors(), pair[1].acceptors(), "{pair:?}");
        }
        let (before, after) = (Change::OneOfThree.acceptors(), Change::AllThree.acceptors());
        assert!(before.iter().all(|it| !after.contains(it)), "all are replaced");
    }
}

//! The situations of `--slow-machines`, in most of which one machine is slow or far.

use clap::ValueEnum;
use serde::Serialize;

/// The round trip to a machine in another region.
pub(crate) const FAR_MS: u64 = 140;

/// The round trip between three regions of one continent, and between three continents.
pub(crate) const REGIONS_MS: u64 = 20;
pub(crate) const CONTINENTS_MS: u64 = 300;

/// The round trip between zones.
pub(crate) const ZONES_MS: u64 = 2;

/// How much longer a sync takes on a slow disk, and on one that hangs.
pub(crate) const SLOW_SYNC_MS: u64 = 500;
pub(crate) const HANGING_SYNC_MS: u64 = 5000;

/// The share of the packets that a lossy link loses in each direction.
pub(crate) const LOSS_PERCENT: u32 = 10;

/// The links and the values of [`Situation::LargeValues`].
pub(crate) const NARROW_LINK_MS: u64 = 70;
pub(crate) const NARROW_LINK_MEGABITS: u32 = 10;
pub(crate) const LARGE_VALUE_BYTES: usize = 600_000;

/// How many calls of one kind begin in a second, at each machine that is measured.
pub(crate) const CALLS_PER_SECOND: u32 = 20;

/// Each is measured on a new cluster. The order is that of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Situation {
    /// The leader restarts, and one of the followers is far.
    Restart,
    /// The leader gets a tenth of a core.
    LeaderCpu,
    /// The leader has a slow disk.
    LeaderDisk,
    /// The near follower's disk hangs, and the other follower is far.
    FollowerDisk,
    /// One follower loses packets.
    FollowerLoss,
    /// One of the two learners of the ten nodes is far. Only for paxosd.
    FarLearner,
    /// All machines are far from each other.
    FarQuorum,
    /// Large values cross slow links.
    LargeValues,
    /// There are no calls.
    Idle,
}

impl Situation {
    /// How directories and the command line name it.
    pub(crate) fn id(self) -> String {
        self.to_possible_value().map_or_default(|it| it.get_name().to_owned())
    }

    /// How the report names it.
    pub(crate) fn title(self) -> String {
        let regions = format!("{REGIONS_MS} ms round trip");
        let third = format!("the third machine is {FAR_MS} ms away");
        match self {
            Self::Restart => format!("the near leader has restarted; {third}"),
            Self::LeaderCpu => format!("the leader gets a tenth of a core; {regions}"),
            Self::LeaderDisk => format!("the leader's syncs take {SLOW_SYNC_MS} ms; {regions}"),
            Self::FollowerDisk => {
                format!("the near follower's syncs take {} s; {third}", HANGING_SYNC_MS / 1000)
            }
            Self::FollowerLoss => {
                format!("a follower loses {LOSS_PERCENT}% of its packets; {regions}")
            }
            Self::FarLearner => {
                format!("ten nodes; one of the two learners is {FAR_MS} ms from the quorum")
            }
            Self::FarQuorum => format!("all machines are {CONTINENTS_MS} ms apart; at the leader"),
            Self::LargeValues => format!(
                "values of {} kB; links of {NARROW_LINK_MEGABITS} Mbit/s with a round trip of \
                 {NARROW_LINK_MS} ms",
                LARGE_VALUE_BYTES / 1000
            ),
            Self::Idle => format!("no calls; {ZONES_MS} ms round trip"),
        }
    }
}

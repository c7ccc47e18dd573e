//! How the leader fails, in which systems, and under which load.

use std::time::Duration;

use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use super::cell::{Cell, Work};
use super::system::{Product, System};

/// Who writes meanwhile.
pub(crate) const LOAD: Cell = Cell { work: Work::Write, clients: 16 };

/// The systems, in the order in which they take turns. How etcd is talked to makes no difference.
pub(crate) const SYSTEMS: [System; 3] = [System::Paxosd, System::EtcdHttp, System::Zookeeper];

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Event {
    /// It is killed, and its connections break.
    Kill,
    /// It falls silent, and its connections stay.
    Stop,
    /// It is asked to end.
    Terminate,
}

pub(crate) const EVENTS: [Event; 3] = [Event::Kill, Event::Stop, Event::Terminate];

impl Event {
    /// How directories are named after it.
    pub(crate) const fn id(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Terminate => "terminate",
        }
    }

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Kill => "`kill -9`",
            Self::Stop => "SIGSTOP",
            Self::Terminate => "SIGTERM",
        }
    }

    pub(crate) const fn signal(self) -> Signal {
        match self {
            Self::Kill => Signal::KILL,
            Self::Stop => Signal::STOP,
            Self::Terminate => Signal::TERM,
        }
    }

    /// How long `system` is watched afterwards, longer than it mostly needs.
    pub(crate) const fn watched(self, system: System) -> Duration {
        let seconds = match (self, system.product()) {
            // Its nodes bear with a silent one for syncLimit, 10 s, and then elect another.
            (Self::Stop, Product::Zookeeper) => 30,
            // Requests that were passed on to a silent leader wait for some seconds.
            (Self::Stop, Product::Etcd) => 15,
            (Self::Stop, Product::Paxosd) => 5,
            (Self::Kill, Product::Etcd) => 6,
            (Self::Kill | Self::Terminate, _) => 3,
        };
        Duration::from_secs(seconds)
    }
}

//! The systems that can be measured: a program, its layout and its API.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::cell::Work;

/// What can be chosen: a program, not a way to talk to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Product {
    Paxosd,
    Etcd,
    Zookeeper,
}

/// A way to talk to a program, each measured on nodes of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum System {
    Paxosd,
    EtcdHttp,
    EtcdGrpc,
    Zookeeper,
    /// The keys of paxosd, over the API of etcd.
    KeysHttp,
    KeysGrpc,
    /// paxosd with one process for each of three machines.
    Three,
    /// Its keys, over the API of etcd.
    ThreeHttp,
    ThreeGrpc,
    /// The program of `--baseline`, as ten nodes and as three machines.
    OldTen,
    OldThree,
    /// The keys of those three machines, over gRPC.
    OldGrpc,
}

/// The systems that `--ten` compares, in the order in which they take turns.
pub(crate) const SYSTEMS: [System; 4] =
    [System::Paxosd, System::EtcdHttp, System::EtcdGrpc, System::Zookeeper];

impl System {
    /// How files are named after it.
    pub(crate) const fn id(self) -> &'static str {
        match self {
            Self::Paxosd => "paxosd",
            Self::EtcdHttp => "etcd-http",
            Self::EtcdGrpc => "etcd-grpc",
            Self::Zookeeper => "zookeeper",
            Self::KeysHttp => "keys-http",
            Self::KeysGrpc => "keys-grpc",
            Self::Three => "three",
            Self::ThreeHttp => "three-http",
            Self::ThreeGrpc => "three-grpc",
            Self::OldTen => "old-ten",
            Self::OldThree => "old-three",
            Self::OldGrpc => "old-grpc",
        }
    }

    /// How the tables name it.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Paxosd => "paxosd",
            Self::EtcdHttp => "etcd HTTP/JSON",
            Self::EtcdGrpc => "etcd gRPC",
            Self::Zookeeper => "ZooKeeper",
            Self::KeysHttp | Self::ThreeHttp => "paxosd HTTP/JSON",
            Self::KeysGrpc | Self::ThreeGrpc => "paxosd gRPC",
            Self::Three => "paxosd, three processes",
            Self::OldTen => "baseline",
            Self::OldThree => "baseline, three processes",
            Self::OldGrpc => "baseline gRPC",
        }
    }

    pub(crate) const fn product(self) -> Product {
        match self {
            Self::Paxosd
            | Self::Three
            | Self::KeysHttp
            | Self::KeysGrpc
            | Self::ThreeHttp
            | Self::ThreeGrpc
            | Self::OldTen
            | Self::OldThree
            | Self::OldGrpc => Product::Paxosd,
            Self::EtcdHttp | Self::EtcdGrpc => Product::Etcd,
            Self::Zookeeper => Product::Zookeeper,
        }
    }

    /// Whether it is paxosd in three processes.
    pub(crate) const fn is_three(self) -> bool {
        matches!(
            self,
            Self::Three | Self::ThreeHttp | Self::ThreeGrpc | Self::OldThree | Self::OldGrpc
        )
    }

    /// Whether there is such work to ask it for.
    pub(crate) fn does(self, work: Work) -> bool {
        match work {
            Work::Learner => self == Self::Paxosd,
            Work::Leader => matches!(self, Self::Three | Self::EtcdHttp | Self::EtcdGrpc),
            Work::Watch => matches!(self, Self::KeysGrpc | Self::ThreeGrpc | Self::EtcdGrpc),
            Work::Keys(_) => matches!(self, Self::ThreeGrpc | Self::OldGrpc | Self::EtcdGrpc),
            Work::Write | Work::Read | Work::Stale | Work::Bulk => true,
        }
    }
}

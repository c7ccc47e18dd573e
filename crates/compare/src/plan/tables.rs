//! The systems and the cells of each table, except for the default table.

use super::cell::{Cell, Load, Work};
use super::system::System;

/// Three machines of paxosd and of etcd, over gRPC. They take turns in this order.
pub(crate) const PAIR: [System; 2] = [System::ThreeGrpc, System::EtcdGrpc];

/// These loads run on one cluster in this order. Loads that write much come last, so that no other
/// load pays for their checkpoints and compactions.
pub(crate) const TARGET_CELLS: [Cell; 12] = [
    Cell { work: Work::Keys(Load::Idle), clients: 1 },
    Cell { work: Work::Keys(Load::Event), clients: 1 },
    Cell { work: Work::Keys(Load::Progress), clients: 1 },
    Cell { work: Work::Keys(Load::Get), clients: 64 },
    Cell { work: Work::Keys(Load::Range), clients: 64 },
    Cell { work: Work::Keys(Load::Page), clients: 3 },
    Cell { work: Work::Keys(Load::Fanout), clients: 1 },
    Cell { work: Work::Keys(Load::Renew), clients: 1 },
    Cell { work: Work::Keys(Load::Renew), clients: 64 },
    Cell { work: Work::Keys(Load::Put), clients: 64 },
    Cell { work: Work::Keys(Load::Update), clients: 64 },
    Cell { work: Work::Keys(Load::Large), clients: 3 },
];

/// How `--cells` names all of them.
pub(crate) const TARGETS: &str = "targets";

/// For each API: ten processes of paxosd, etcd, and three of paxosd. They take turns in this order.
pub(crate) const KEYS_SYSTEMS: [[System; 3]; 2] = [
    [System::KeysHttp, System::EtcdHttp, System::ThreeHttp],
    [System::KeysGrpc, System::EtcdGrpc, System::ThreeGrpc],
];

pub(crate) const KEYS_CELLS: [Cell; 5] = [
    Cell { work: Work::Write, clients: 1 },
    Cell { work: Work::Write, clients: 64 },
    Cell { work: Work::Read, clients: 64 },
    Cell { work: Work::Stale, clients: 64 },
    Cell { work: Work::Watch, clients: 1000 },
];

pub(crate) const THREE_SYSTEMS: [System; 5] =
    [System::Three, System::Paxosd, System::EtcdHttp, System::EtcdGrpc, System::Zookeeper];

pub(crate) const THREE_CELLS: [Cell; 5] = [
    Cell { work: Work::Write, clients: 1 },
    Cell { work: Work::Write, clients: 64 },
    Cell { work: Work::Leader, clients: 1 },
    Cell { work: Work::Leader, clients: 64 },
    Cell { work: Work::Read, clients: 64 },
];

/// For each layout: the program under test, and the program of `--baseline`.
pub(crate) const BASELINE_SYSTEMS: [[System; 2]; 2] =
    [[System::Paxosd, System::OldTen], [System::Three, System::OldThree]];

/// The same two for the loads of the keys.
pub(crate) const BASELINE_PAIR: [System; 2] = [System::ThreeGrpc, System::OldGrpc];

pub(crate) const BASELINE_CELL: Cell = Cell { work: Work::Write, clients: 64 };

//! Tests of the rules that the simulator's fleet does not reach.

use bytes::BytesMut;

use super::*;
use crate::paxos::codec::frame;
use crate::paxos::codec::record::Record;
use crate::paxos::fixture::{self, node, successor};
use crate::paxos::message::{Envelope, Message, ToAcceptor};
use crate::types::{Batch, FormatVersion};

#[test]
fn a_table_reads_back_from_seals_records_and_messages_and_needs_format_9() {
    let epoch = epoch();
    assert_ne!(epoch.digest(), Epoch { machines: None, ..epoch.clone() }.digest());
    assert_eq!(Batch::seal(&epoch).sealed().as_ref(), Some(&epoch));
    assert_eq!(Batch::seal(&epoch).format(), FormatVersion::MACHINES);
    let (record, mut bytes) =
        (Record::Epoch { epoch: epoch.clone(), active: true }, BytesMut::new());
    record.encode(&mut bytes);
    assert_eq!(Record::decode(bytes.freeze()), Ok(record));
    let envelope = Envelope::new(node(1), None, Message::Acceptor(ToAcceptor::Begun { epoch }));
    assert_eq!(envelope.format(), FormatVersion::MACHINES);
    assert_eq!(frame::decode(frame::encode(&envelope)).unwrap(), envelope);
}

#[test]
fn a_machine_at_the_same_address_leaves_only_when_its_successor_listens_there() {
    let (epoch, id) = (epoch(), MemberId::from_random(0));
    let mut draft = Draft::of(&epoch, epoch.machines.as_ref().unwrap());
    let new = NewMachine {
        id,
        address: line(3).address,
        is_learner: false,
        replaces: None,
        number_min: 7,
    };
    assert_eq!(draft.apply(&MemberCall::Add(new.clone()), false), Err(CallRefusal::AddressTaken));
    draft.apply(&MemberCall::Add(NewMachine { replaces: Some(3), ..new }), false).unwrap();
    assert_eq!(draft.members.acceptors.len(), 3);
    draft.apply(&MemberCall::Start(id, None), false).unwrap();
    let numbers: Vec<_> = draft.table.entries.iter().map(|it| it.machine.number).collect();
    assert_eq!((numbers, draft.members.acceptors.len()), (vec![1, 2, 7], 2));
}

#[test]
fn a_line_with_the_ids_of_another_machine_is_no_edit() {
    let mut roster = Roster::new(epoch(), line(1), &[line(1)]).unwrap();
    roster.on_file(&[line(1), Machine { nodes: line(3).nodes, ..line(4) }]);
    assert_eq!(roster.machines(), [1, 2, 3].map(line));
    assert!(roster.edit().is_empty());
}

#[test]
fn a_changed_flag_counts_here_at_once_and_until_the_table_moves_that_machine() {
    let mut roster = Roster::new(epoch(), line(1), &[]).unwrap();
    roster.on_flag(2, line(8).address);
    assert_eq!(roster.machines()[1].address, line(8).address);
    let moved = Machine { address: line(9).address, ..line(2) };
    let table = Table::of_file(&[line(1), moved.clone(), line(3)], Vec::new());
    roster
        .on_epoch(&Epoch { machines: Some(table.into()), ..successor(&epoch(), &[2, 6, 10], 12) });
    assert!(roster.edit().is_empty());
    roster.on_arrived(&moved);
    assert_eq!(roster.machines()[1], moved);
}

#[test]
fn the_successor_of_a_waiting_machine_replaces_what_that_would_have() {
    let epoch = epoch();
    let mut draft = Draft::of(&epoch, epoch.machines.as_ref().unwrap());
    for number in [4, 5] {
        draft.apply(&replacing(number - 1, number), false).unwrap();
    }
    draft.apply(&MemberCall::Start(MemberId(105), None), false).unwrap();
    draft.promote(MemberId(105)).unwrap();
    assert!(draft.table.entries.iter().map(|it| it.machine.number).eq([1, 2, 5]));
}

#[test]
fn a_machine_that_seems_not_to_have_started_is_admitted_if_the_file_lists_it() {
    let mut draft = Draft::of(&epoch(), &epoch().machines.unwrap());
    draft.apply(&replacing(3, 4), false).unwrap();
    let new = draft.table.numbered(4).unwrap().machine.clone();
    let mut roster =
        Roster::new(Epoch { machines: Some(draft.table.into()), ..epoch() }, line(1), &[]).unwrap();
    assert!(!roster.machines().contains(&new));
    roster.on_file(&[line(1), line(2), new.clone()]);
    assert!(roster.machines().contains(&new) && roster.edit().is_empty());
}

#[test]
fn an_edit_of_another_field_keeps_the_address_of_the_table() {
    let lagging = Machine { address: line(9).address, ..line(2) };
    let mut roster = Roster::new(epoch(), line(1), std::slice::from_ref(&lagging)).unwrap();
    roster.on_file(&[Machine { monitor_port: Some(8000), ..lagging }]);
    assert_eq!(roster.machines()[1], Machine { monitor_port: Some(8000), ..line(2) });
}

fn replacing(old: u64, new: u64) -> MemberCall {
    MemberCall::Add(NewMachine {
        id: MemberId(100 + new),
        address: line(new).address,
        is_learner: false,
        replaces: Some(old),
        number_min: 0,
    })
}

fn epoch() -> Epoch {
    let table = Table::of_file(&[1, 2, 3].map(line), vec![line(4).nodes, line(5).nodes]);
    Epoch { machines: Some(table.into()), ..successor(&fixture::epoch(), &[2, 6, 10], 9) }
}

fn line(number: u64) -> Machine {
    Machine {
        number,
        name: format!("m{number}"),
        member_name: None,
        nodes: [3, 2, 1, 0].map(|it| node(4 * number - it)),
        address: PeerAddress { host: format!("host{number}"), port: 7001 },
        caller_port: None,
        monitor_port: None,
    }
}

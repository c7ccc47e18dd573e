//! Tests of the rules for machines that the simulator does not exercise.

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
    let mut draft = MembershipDraft::of(&epoch, epoch.machines.as_ref().unwrap());
    let new = NewMachine {
        id,
        address: machine(3).address,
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
    let mut member_table = LocalMemberTable::new(epoch(), machine(1), &[machine(1)]).unwrap();
    member_table.on_file(&file(&[machine(1), Machine { nodes: machine(3).nodes, ..machine(4) }]));
    assert_eq!(member_table.machines(), [1, 2, 3].map(machine));
    assert!(member_table.edit().is_empty());
}

#[test]
fn a_changed_flag_is_a_candidate_until_the_machine_answers_or_the_table_moves_it() {
    let mut member_table = LocalMemberTable::new(epoch(), machine(1), &[]).unwrap();
    let flagged =
        member_table.on_list("m1", &[], &[("m2".to_owned(), machine(8).address)]).unwrap();
    assert_eq!(member_table.machines()[1], machine(2));
    member_table.on_arrived(&flagged[0]);
    assert_eq!(member_table.machines()[1].address, machine(8).address);
    let moved = Machine { address: machine(9).address, ..machine(2) };
    let table = Table::of_file(&[machine(1), moved.clone(), machine(3)], Vec::new());
    member_table
        .on_epoch(&Epoch { machines: Some(table.into()), ..successor(&epoch(), &[2, 6, 10], 12) });
    assert!(member_table.edit().is_empty());
    member_table.on_arrived(&moved);
    assert_eq!(member_table.machines()[1], moved);
}

#[test]
fn replacing_a_pending_replacement_also_removes_the_original_machine() {
    let epoch = epoch();
    let mut draft = MembershipDraft::of(&epoch, epoch.machines.as_ref().unwrap());
    for number in [4, 5] {
        draft.apply(&replacing(number - 1, number), false).unwrap();
    }
    draft.apply(&MemberCall::Start(MemberId(105), None), false).unwrap();
    draft.promote(MemberId(105)).unwrap();
    assert!(draft.table.entries.iter().map(|it| it.machine.number).eq([1, 2, 5]));
}

#[test]
fn a_machine_that_seems_not_to_have_started_is_admitted_if_the_file_lists_it() {
    let mut draft = MembershipDraft::of(&epoch(), &epoch().machines.unwrap());
    draft.apply(&replacing(3, 4), false).unwrap();
    let new = draft.table.numbered(4).unwrap().machine.clone();
    let mut member_table = LocalMemberTable::new(
        Epoch { machines: Some(draft.table.into()), ..epoch() },
        machine(1),
        &[],
    )
    .unwrap();
    assert!(!member_table.machines().contains(&new));
    member_table.on_file(&file(&[machine(1), machine(2), new.clone()]));
    assert!(member_table.machines().contains(&new) && member_table.edit().is_empty());
}

#[test]
fn an_edit_of_another_field_keeps_the_address_of_the_table() {
    let lagging = Machine { address: machine(9).address, ..machine(2) };
    let mut member_table =
        LocalMemberTable::new(epoch(), machine(1), std::slice::from_ref(&lagging)).unwrap();
    member_table.on_file(&file(&[Machine { monitor_port: Some(8000), ..lagging }]));
    assert_eq!(member_table.edit()[&2], Some(Machine { monitor_port: Some(8000), ..machine(2) }));
}

#[test]
fn two_machines_swap_their_addresses() {
    let mut member_table =
        LocalMemberTable::new(epoch(), machine(1), &[1, 2, 3].map(machine)).unwrap();
    let at = |number, other| Machine { address: machine(other).address, ..machine(number) };
    member_table.on_file(&file(&[at(1, 2), at(2, 1), machine(3)]));
    assert_eq!(member_table.machines(), [at(1, 2), at(2, 1), machine(3)]);
}

#[test]
fn a_file_replaces_a_machine_that_the_last_one_lacked_also_at_its_address() {
    let new = Machine { address: machine(3).address, ..machine(4) };
    let mut member_table = LocalMemberTable::new(epoch(), machine(1), &[machine(1)]).unwrap();
    let next = file(&[machine(1), new.clone()]);
    member_table.on_file(&next);
    assert_eq!(member_table.void_line(), Some(&VoidLine::Clash("m4".to_owned(), "m3".to_owned())));
    member_table.on_file(&File { replaced: vec![3], ..next });
    assert_eq!(
        (member_table.void_line(), member_table.edit()),
        (None, &[(3, None), (4, Some(new))].into())
    );
}

#[test]
fn the_table_has_an_old_address_only_from_format_10_and_until_the_arrival() {
    let mut draft = MembershipDraft::of(&epoch(), &epoch().machines.unwrap());
    draft.apply(&MemberCall::Update(MemberId(4), machine(8).address), false).unwrap();
    draft.apply(&MemberCall::Arrive(MemberId(4), machine(9).address), false).unwrap();
    assert_eq!(draft.table.entries[0].former, Some(machine(1).address));
    let mut older = draft.clone();
    older.limit_to_format(Some(FormatVersion::MACHINES));
    draft.apply(&MemberCall::Arrive(MemberId(4), machine(8).address), false).unwrap();
    assert_eq!(draft, older);
    assert!(!serde_json::to_string(&older.table).unwrap().contains("former"));
}

#[test]
fn an_old_machine_stops_only_a_lone_cluster_that_began_empty_at_a_listed_address() {
    let mut lone = fixture::epoch();
    lone.acceptors = lone.acceptors.into_iter().take(1).collect();
    let later = Epoch { acceptors: lone.acceptors.clone(), ..successor(&lone, &[2], 9) };
    let refusal = |own, own_epoch: &Epoch| {
        let mut life = Life::default();
        life.on_epoch(&machine(own), own_epoch);
        life.on_proven_peer(&machine(own), &epoch());
        life.refusal()
    };
    assert_eq!(refusal(1, &lone), Some(ServiceRefusal::SecondCluster));
    assert_eq!([refusal(9, &lone), refusal(1, &later)], [None; 2]);
}

#[test]
fn an_old_machine_stops_a_machine_that_began_alone_even_before_it_has_formed() {
    let called = |check| {
        let mut life = Life::at_start(check, false);
        life.on_listened();
        life.on_proven_peer(&machine(1), &epoch());
        life
    };
    assert_eq!(called(SecondClusterCheck::Passed).refusal(), None);
    let mut began_alone = called(SecondClusterCheck::Listening);
    assert_eq!(began_alone.refusal(), Some(ServiceRefusal::SecondCluster));
    began_alone.on_epoch(&machine(1), &epoch());
    assert_eq!(began_alone.refusal(), None, "it has rejoined the old cluster");
}

#[test]
fn a_takeover_of_the_other_members_stops_only_a_lone_cluster_that_began_empty() {
    let mut lone = fixture::epoch();
    lone.acceptors = lone.acceptors.into_iter().take(1).collect();
    let restored = Epoch { acceptors: lone.acceptors.clone(), ..successor(&lone, &[2], 9) };
    let refusal = |own_epoch: &Epoch| {
        let mut life = Life::default();
        life.on_epoch(&machine(1), own_epoch);
        life.on_takeover_peer();
        life.refusal()
    };
    assert_eq!(refusal(&lone), Some(ServiceRefusal::SecondCluster));
    assert_eq!([refusal(&restored), refusal(&fixture::epoch())], [None; 2]);
}

#[test]
fn a_stored_refusal_outlasts_the_listening_but_not_a_restore() {
    let mut lone = fixture::epoch();
    lone.acceptors = lone.acceptors.into_iter().take(1).collect();
    let restored = Epoch { acceptors: lone.acceptors.clone(), ..successor(&lone, &[2], 9) };
    let refusal = |own_epoch: &Epoch| {
        let mut life = Life::at_start(SecondClusterCheck::Failed, false);
        assert_eq!(life.refusal(), Some(ServiceRefusal::SecondCluster));
        life.on_epoch(&machine(1), own_epoch);
        life.on_listened();
        life.refusal()
    };
    assert_eq!([refusal(&lone), refusal(&restored)], [Some(ServiceRefusal::SecondCluster), None]);
}

#[test]
fn a_lone_member_accepts_peers_of_its_own_cluster_and_stops_asking_when_it_has_grown() {
    let mut lone = fixture::epoch();
    lone.acceptors = lone.acceptors.into_iter().take(1).collect();
    let peer = |founded| [PeerCluster { address: machine(2).address, founded }];
    let mut life = Life::at_start(SecondClusterCheck::Passed, true);
    life.on_epoch(&machine(1), &lone);
    assert_eq!(life.refusal(), Some(ServiceRefusal::CheckingPeers));
    assert_eq!(life.on_listed_peers(&peer(lone.id().founded)), Ok(()));
    assert!(life.refusal().is_none() && life.asks_listed_peers());

    let grown = Epoch { machines: epoch().machines, ..successor(&lone, &[2], 9) };
    life.on_epoch(&machine(1), &grown);
    assert_eq!(life.on_listed_peers(&peer(epoch().id().founded)), Ok(()));
    assert!(life.refusal().is_none() && !life.asks_listed_peers());
}

#[test]
fn a_replacement_that_is_taken_back_deletes_nobody() {
    let mut member_table = LocalMemberTable::new(epoch(), machine(1), &[machine(1)]).unwrap();
    member_table.on_file(&File { replaced: vec![3], ..file(&[machine(1), machine(4)]) });
    assert_eq!(member_table.edit().len(), 2);
    member_table.on_file(&file(&[machine(1)]));
    assert!(member_table.edit().is_empty());
}

#[test]
fn an_old_file_evicts_no_successor_at_another_address() {
    let mut table = Table::of_file(&[1, 2].map(machine), Vec::new());
    table.insert(Entry { id: MemberId::from_random(0), ..Entry::of_file(machine(4)) });
    let epoch = Epoch { machines: Some(table.into()), ..epoch() };
    let mut member_table =
        LocalMemberTable::new(epoch, machine(1), &[1, 2, 4].map(machine)).unwrap();
    member_table.on_file(&file(&[1, 2, 3].map(machine)));
    assert!(
        member_table.edit().is_empty()
            && matches!(member_table.void_line(), Some(VoidLine::Older(..)))
    );
}

fn file(lines: &[Machine]) -> File {
    lines.into()
}

/// A call that adds machine `new` as the replacement for machine `old`.
fn replacing(old: u64, new: u64) -> MemberCall {
    MemberCall::Add(NewMachine {
        id: MemberId(100 + new),
        address: machine(new).address,
        is_learner: false,
        replaces: Some(old),
        number_min: 0,
    })
}

/// A second epoch, whose table has the machines 1, 2 and 3.
fn epoch() -> Epoch {
    let table = Table::of_file(&[1, 2, 3].map(machine), vec![machine(4).nodes, machine(5).nodes]);
    Epoch { machines: Some(table.into()), ..successor(&fixture::epoch(), &[2, 6, 10], 9) }
}

/// The machine `number` as a configuration file lists it.
fn machine(number: u64) -> Machine {
    Machine {
        number,
        name: format!("m{number}"),
        member_name: None,
        nodes: [3, 2, 1, 0].map(|offset| node(4 * number - offset)),
        address: PeerAddress { host: format!("host{number}"), port: 7001 },
        caller_port: None,
        monitor_port: None,
    }
}

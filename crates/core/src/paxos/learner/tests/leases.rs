//! Tests of the ticks that a learner proposes so that leases expire.

use super::*;

#[test]
fn the_leader_gets_ticks_while_there_is_a_lease() {
    let mut host = Host::formed();
    host.choose(1);
    assert_eq!(ticks(&host.advance(2_000)), []);
    let grant = Request::Grant(Grant { lease: LeaseId::new(7).unwrap(), ttl: 60 });
    let batch = Batch::of(&[request(1, 2, &grant)]);
    let entries = vec![Accepted { slot: slot(2), ballot: ballot(5, 1), batch }];
    host.receive(ToLearner::Entries { learner: learner(8), entries, delivered_slot: slot(2) });
    host.receive(ToLearner::Heartbeat { ballot: ballot(9, 3), first_unchosen: slot(3) });
    let outgoing = ticks(&host.advance(700));
    let [Outbound::Proposer(leader, submit)] = &outgoing[..] else {
        panic!("one tick: {outgoing:?}")
    };
    let ToProposer::Submit { commands, .. } = submit else { panic!("a command") };
    let command = Command::decode(commands[0].command.clone()).unwrap();
    let tick = Request::Tick(Tick { after: 0, clock: 5, reading_us: 17 });
    assert_eq!(*leader, proposer(3));
    assert_eq!(command.operation, Operation::Keys { request: tick.to_bytes() });
    let envelope = Envelope::new(node(7), None, Message::Proposer(submit.clone()));
    assert_eq!(envelope.format(), FormatVersion::KEYS, "older binaries are not sent ticks");
}

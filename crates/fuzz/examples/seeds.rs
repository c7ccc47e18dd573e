//! Writes the first inputs for fuzzing: `cargo run -p fuzz --example seeds`. Some are valid, so
//! that a fuzzer does not have to invent a configuration or a frame. The others are random bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use bytes::{Bytes, BytesMut};
use fuzz::TARGETS;
use fuzz::etcd_log::Part;
use paxosd::etcd::stopped::raft::{self, ConfChange, Entry, HardState};
use paxosd::etcd::stopped::request::{self, Caller, ClusterRequest, LoggedRequest, NewUser};
use paxosd::etcd::{self, Snapshot, messages};
use paxosd::kv::{
    Attach, Compare, Delete, Grant, KeyRange, LeaseId, Limits, Op, Put, Quota, Range, Relation,
    Request, Sort, SortBy, Store, Target, Tick, Txn,
};
use paxosd::paxos::codec::frame;
use paxosd::paxos::codec::record::{Record, Summary};
use paxosd::paxos::message::{
    Accepted, Envelope, ForwardedRead, Identity, JournalPressure, Message, Notice, ReadPage,
    Reading, Refusal, RejectReason, SnapshotPart, Subject, Submission, ToAcceptor, ToGateway,
    ToLearner, ToPreVoteResponder, ToProposer, Vote,
};
use paxosd::paxos::state_machine::Outcome;
use paxosd::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, FormatVersion, IdempotencyKey,
    Incarnation, Index, LearnerId, LogLimits, NodeId, Operation, ProposerId, Revision, Sequence,
    SessionId, Slot, StorageId, Succession,
};
use prost::Message as Protobuf;
use rand::RngExt;
use serde::de::DeserializeOwned;
use sim::rng::SimRng;
use uuid::Uuid;

const CONFIG: &str = include_str!("../../../config/cluster.yaml");
/// Noise for each target that reads its bytes as acts.
const NOISES: u64 = 16;

fn main() -> io::Result<()> {
    for (name, _) in TARGETS {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
        fs::create_dir_all(&folder)?;
        for (nth, input) in seeds(name).into_iter().enumerate() {
            fs::write(folder.join(format!("seed-{nth:02}")), input)?;
        }
    }
    Ok(())
}

fn seeds(target: &str) -> Vec<Vec<u8>> {
    match target {
        "config" => configs(),
        "etcd_file" => etcd_files(),
        "etcd_json" => etcd_messages().into_iter().map(|(json, _)| json).collect(),
        "etcd_log" => etcd_logs(),
        "etcd_protobuf" => etcd_streams(),
        "http_body" => bodies(),
        "wire" => frames().into_iter().chain(records()).collect(),
        "keys" => keys(),
        "cluster" => (0..NOISES).map(|seed| noise(seed, 1024)).collect(),
        _ => (0..NOISES).map(|seed| noise(seed, 400)).collect(),
    }
}

/// Requests, and the store that they lead to.
fn keys() -> Vec<Vec<u8>> {
    let lease = LeaseId::new(7).expect("it is not 0");
    let all = || KeyRange::From(Bytes::from_static(b"\0"));
    let put = |key: &'static str, lease| {
        Op::Put(Put { lease, returns_previous: true, ..Put::new(key, "value") })
    };
    let compare = |target| Compare { keys: all(), relation: Relation::Greater, target };
    let sort = Some(Sort { by: SortBy::Modified, is_descending: true });
    let range = Op::Range(Range { sort, limit: Some(2), ..Range::of(all()) });
    let inner = Txn {
        compares: vec![compare(Target::Version(0)), compare(Target::Value("a".into()))],
        then: vec![put("c", Attach::Keep), range.clone()],
        or_else: vec![Op::Delete(Delete { keys: all(), returns_previous: true })],
    };
    let tick = |after| Request::Tick(Tick { after, clock: 1, reading_us: after * 1_000_000 });
    let requests = [
        Request::Txn(Txn::of(vec![put("a", Attach::None), put("b", Attach::None)])),
        Request::Grant(Grant { lease, ttl: 1 }),
        Request::Txn(Txn::of(vec![put("b", Attach::To(lease)), range, Op::Txn(inner)])),
        tick(0),
        Request::Renew(lease),
        Request::Compact(Revision::new(2)),
        Request::Txn(Txn::of(vec![put("a", Attach::None)])),
        tick(1),
        tick(2),
        Request::Limit(Limits { history_revisions: 1, ..Limits::default() }),
        tick(3),
        tick(4),
        Request::Skip(Revision::new(99)),
        Request::Revoke(lease),
        Request::Raise(Revision::new(200)),
        Request::Resize { from: Quota::NEW, to: Quota::UPGRADED },
        Request::Expire(Revision::new(3)),
    ];
    let (mut store, mut inputs, mut all) = (Store::default(), Vec::new(), Vec::new());
    for request in requests {
        let bytes = request.to_bytes();
        all.extend(u16::try_from(bytes.len()).expect("it is short").to_le_bytes());
        all.extend_from_slice(&bytes);
        if let Ok(answer) = store.apply(&request) {
            inputs.push(answer.to_bytes().to_vec());
        }
        inputs.push(store.to_bytes().to_vec());
    }
    inputs.push(all);
    inputs.sort();
    inputs.dedup();
    inputs
}

/// Snapshots for etcd: without keys, with one leaf, and with a branch and a long value.
fn etcd_files() -> Vec<Vec<u8>> {
    let lease = LeaseId::new(7).expect("it is not 0");
    let put = |key, bytes, lease| Op::Put(Put { lease, ..Put::new(key, vec![b'x'; bytes]) });
    let delete = Op::Delete(Delete { keys: KeyRange::One("a".into()), returns_previous: false });
    let requests = [
        Request::Grant(Grant { lease, ttl: 60 }),
        Request::Txn(Txn::of(vec![put("a", 1, Attach::None), put("b", 9, Attach::To(lease))])),
        Request::Txn(Txn::of(vec![put("c", 5000, Attach::None), delete])),
    ];
    let mut store = Store::default();
    let file = |request| {
        store.apply(&request).expect("the request is valid");
        Snapshot::of(&store).collect::<Vec<_>>().concat()
    };
    let files = requests.map(file);
    // Changes of a file with a checksum are refused at once, so only the first keeps it.
    let unchecked = files.iter().map(|file| file.split_at(file.len() / 512 * 512).0.to_vec());
    unchecked.chain(files.first().cloned()).collect()
}

/// Logs of each version of etcd: with changes of the members, with writes, and with users.
fn etcd_logs() -> Vec<Vec<u8>> {
    let requests = |all: Vec<request::Operation>, user: &str| -> Vec<_> {
        let caller = Some(Caller { request_id: 1, user: user.to_owned(), auth_revision: 9 });
        let logged = |it| LoggedRequest { caller: caller.clone(), operation: Some(it) };
        all.into_iter().map(|it| (Part::Request, logged(it).encode_to_vec())).collect()
    };
    let with_users = [requests(etcd_user_changes(), "root"), requests(etcd_writes(), "app")];
    let logs = [etcd_member_changes(), requests(etcd_writes(), ""), with_users.concat()];
    let encode = |version: u8, parts: &[(Part, Vec<u8>)]| {
        let mut input = vec![version];
        for (part, content) in parts {
            let kind = Part::ALL.iter().position(|it| it == part).expect("all kinds are listed");
            input.extend([kind, content.len()].map(|it| u8::try_from(it).expect("it is short")));
            input.extend(content);
        }
        input
    };
    (0..4).flat_map(|version| logs.iter().map(move |parts| encode(version, parts))).collect()
}

fn etcd_member_changes() -> Vec<(Part, Vec<u8>)> {
    let change = |kind, member_id, json: &'static str| {
        (Part::MemberChange, ConfChange { kind, member_id, context: json.into() }.encode_to_vec())
    };
    let member = r#"{"1":{"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"a\"]}"}}}}"#;
    let cluster = format!(r#"{{"Children":{{"members":{{"Children":{member}}}}}}}"#);
    let name = ClusterRequest {
        method: "PUT".into(),
        path: "/0/members/1/attributes".into(),
        value: r#"{"name":"one"}"#.into(),
        ..ClusterRequest::default()
    };
    let replacement = Entry { term: 2, index: 5, ..Entry::default() };
    vec![
        change(raft::ADD_VOTER, 1, r#"{"peerURLs":["a"]}"#),
        (Part::Snapshot, format!(r#"{{"Root":{{"Children":{{"0":{cluster}}}}}}}"#).into()),
        (Part::Request, name.encode_to_vec()),
        change(raft::ADD_LEARNER, 2, r#"{"peerURLs":["b"],"isLearner":true}"#),
        (Part::NewFile, Vec::new()),
        change(raft::ADD_VOTER, 2, r#"{"isPromote":true}"#),
        change(raft::REMOVE_MEMBER, 2, ""),
        (Part::Record, [vec![2], replacement.encode_to_vec()].concat()),
        (Part::Record, [vec![3], HardState { term: 2, commit: 4 }.encode_to_vec()].concat()),
        (Part::Raw, vec![16, 0, 0, 0, 0, 0, 0, 0, 8]),
    ]
}

fn etcd_writes() -> Vec<request::Operation> {
    use request::Operation::{Alarm, Compact, Delete, Grant, Put, Revoke, Txn};
    let put = r#"{"request_put":{"key":"Yg==","value":"eA=="}}"#;
    let read = r#"{"request_range":{"key":"YQ==","revision":2}}"#;
    let nested = format!(r#"{{"compare":[{{"key":"YQ=="}}],"failure":[{put},{read}]}}"#);
    vec![
        Grant(from_json(r#"{"ID":7,"TTL":60}"#)),
        Put(from_json(r#"{"key":"YQ==","value":"eA==","lease":7,"prev_kv":true}"#)),
        Txn(from_json(&format!(r#"{{"success":[{read},{{"request_txn":{nested}}}]}}"#))),
        Compact(from_json(r#"{"revision":3}"#)),
        Alarm(from_json(r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#)),
        Delete(from_json(r#"{"key":"Yg==","range_end":"Yw=="}"#)),
        Revoke(from_json(r#"{"ID":7}"#)),
    ]
}

fn etcd_user_changes() -> Vec<request::Operation> {
    use request::Operation::{AddRole, AddUser, EnableAuth, GrantPermission, GrantRole};
    let user =
        |name: &str| NewUser { name: name.to_owned(), hash: "eA==".into(), ..NewUser::default() };
    let permission = r#"{"permType":"READWRITE","key":"YQ==","range_end":"Yw=="}"#;
    vec![
        AddUser(user("root")),
        GrantRole(from_json(r#"{"user":"root","role":"root"}"#)),
        EnableAuth(()),
        AddUser(user("app")),
        AddRole(from_json(r#"{"name":"app"}"#)),
        GrantRole(from_json(r#"{"user":"app","role":"app"}"#)),
        GrantPermission(from_json(&format!(r#"{{"name":"app","perm":{permission}}}"#))),
    ]
}

fn from_json<T: DeserializeOwned>(json: &str) -> T {
    serde_json::from_str(json).expect("the seed is valid")
}

/// Messages of etcd's API, in JSON and in protobuf.
fn etcd_messages() -> Vec<(Vec<u8>, Vec<u8>)> {
    fn both<T: Protobuf + DeserializeOwned>(json: &str) -> (Vec<u8>, Vec<u8>) {
        let message: T = serde_json::from_str(json).expect("the seed is valid");
        (json.into(), message.encode_to_vec())
    }
    let range =
        r#"{"key":"YQ==","rangeEnd":"AA==","limit":2,"sort_order":"DESCEND","sort_target":3}"#;
    let put = r#"{"key":"YQ==","value":"__4_","lease":"0","prev_kv":true,"other":[{}]}"#;
    let delete = r#"{"key":"Yg==","range_end":null,"prev_kv":true}"#;
    let compare = r#"{"result":"GREATER","target":"MOD","key":"YQ==","mod_revision":"0"}"#;
    let inner = format!(r#"{{"compare":[{compare}],"success":[{{"request_put":{put}}}]}}"#);
    let txn = format!(
        r#"{{"success":[{{"request_txn":{inner}}},{{"request_range":{range}}}],
        "failure":[{{"request_delete_range":{delete}}}]}}"#
    );
    let watch = r#"{"create_request":{"key":"YQ==","start_revision":2,"filters":["NOPUT",1,7]}}"#;
    let events = r#"{"header":{"cluster_id":"18446744073709551615"},"cancel_reason":"\u00e9",
        "events":[{"type":"DELETE","kv":{"key":"YQ==","version":1}}]}"#;
    vec![
        both::<messages::RangeRequest>(range),
        both::<messages::PutRequest>(put),
        both::<messages::DeleteRangeRequest>(delete),
        both::<messages::TxnRequest>(&inner),
        both::<messages::TxnRequest>(&txn),
        both::<messages::WatchRequest>(watch),
        both::<messages::WatchResponse>(events),
        both::<messages::LeaseGrantRequest>(r#"{"TTL":30,"ID":"-9223372036854775808"}"#),
        both::<messages::AuthenticateRequest>(r#"{"name":"root","password":"secret"}"#),
        both::<messages::ProclaimRequest>(r#"{"leader":{"name":"YQ==","rev":4},"value":"Yg"}"#),
        both::<messages::MemberListResponse>(r#"{"members":[{"ID":1,"clientURLs":["a",""]}]}"#),
    ]
}

/// The same in protobuf, and a stream of gRPC.
fn etcd_streams() -> Vec<Vec<u8>> {
    let cancel = |watch_id| {
        let cancel_request = Some(messages::WatchCancelRequest { watch_id });
        etcd::frame(&messages::WatchRequest { cancel_request, ..Default::default() })
    };
    let stream = [0, 300, -1].map(cancel).concat();
    etcd_messages().into_iter().map(|(_, protobuf)| protobuf).chain([stream]).collect()
}

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut rng = SimRng::of_seed(seed);
    (0..length).map(|_| rng.random()).collect()
}

fn configs() -> Vec<Vec<u8>> {
    let small = "\
nodes:
  - {name: p1, id: 1, role: proposer, host: p1, api_port: 3001, monitor_port: 8000}
  - {name: a1, id: 2, role: acceptor, host: a1, api_port: 4001, monitor_port: 8000}
  - {name: l1, id: 3, role: learner, host: l1, api_port: 5001, monitor_port: 8000}
";
    let environments = [
        "PAXOSD__ELECTION__TIMEOUT_MS=500\nPAXOSD__LOG__LEVEL=debug\nPAXOSD_NAME=a1",
        "NODE_ID=77\nNODE_ROLE=client\nPORT=6077\nSEED_NODES=1:proposer:p1:3001,2:acceptor:[::1]:4",
        "PAXOSD__NODES=x\nPAXOSD__ELECTION=1\nPAXOSD__ELECTION__TIMEUOT_MS=1\nNODE_ID=999",
    ];
    let with = |env: &&str| format!("{small}\0{env}");
    let odd = [
        "nodes: &n []\nother: *n\n",
        "cluster: {name: 1.10}\nnodes: [{id: 1, id: 2}]\n",
        "!tag {nodes: ~}",
        "election: {timeout_ms: 1, heartbeat_ms: 60000}\nnodes:\n  - name: é\n",
    ];
    let texts = environments.iter().map(with).chain(odd.map(str::to_owned));
    texts.chain([small.to_owned(), CONFIG.to_owned()]).map(String::into_bytes).collect()
}

fn bodies() -> Vec<Vec<u8>> {
    let write = |body: &str| [b"\0\x2f\x05\0\0", body.as_bytes()].concat();
    let gossip = r#"{"sender_id":"1","sender_role":"proposer","nodes":{"2":{"id":2,
        "role":"acceptor","address":"a","port":1,"last_seen":1.5,"metadata":{"k":"v"},"version":3,
        "incarnation":4}},
        "leader_id":1,"cluster":"c","digest":{"2":[1,2,3,4]},
        "leader":{"proposal_number":101,"leader_id":1}}"#;
    let reply = r#"{"status":"ok","updates":1,"node_count":2,"delta":{},"digest":{"1":[0,0,0,0]}}"#;
    vec![
        write(r#"{"value": {"a": [1.10, "\u00e9", null]}}"#),
        write(r#"{"values": [1, "two", [3], {"four": 4}]}"#),
        write(r#"{"value": null}"#),
        write(r#"{"value": 1, "values": [1]}"#),
        write("[1]"),
        [b"\0\x2f\x05\x03\0key", &br#"{"value":"\ud800"}"#[..]].concat(),
        [b"\x01", gossip.as_bytes()].concat(),
        [b"\x01", reply.as_bytes()].concat(),
        b"\x02\x01\x10{\"value\": \"in pieces\"}\x1f and more of it, until it is too long for all"
            .to_vec(),
        b"\x02\x02text/xml\x03{}\x05[1,2]".to_vec(),
        b"\x03after=17&wait=false&timeout_ms=500&after=18&wait".to_vec(),
        b"\x04acceptor1:4001".to_vec(),
        b"\x04[::1]:80".to_vec(),
        b"\x04000102030405060708090a0b0c0d0e0f-12".to_vec(),
    ]
}

fn records() -> Vec<Vec<u8>> {
    let storage = StorageId(Uuid::from_u128(9));
    let (promised, trimmed_slot, highest_voted) = (Some(ballot()), Slot::new(3), Slot::new(7));
    let active = Some((epoch(), true));
    let records = [
        Record::Summary(Summary::Acceptor {
            storage,
            promised,
            trimmed_slot,
            highest_voted,
            epoch: active,
            format: FormatVersion::FIRST,
        }),
        Record::Summary(Summary::Learner {
            storage,
            epoch: Some(epoch()),
            slot: Slot::new(5),
            index: Index::new(6),
            format: FormatVersion::FIRST,
        }),
        Record::Epoch { epoch: epoch(), active: false },
        Record::Epoch { epoch: later(), active: true },
        Record::Promise { ballot: ballot() },
        Record::Vote { epoch: 1, ballot: ballot(), slot: Slot::new(4), batch: batch() },
        Record::Vote { epoch: 2, ballot: ballot(), slot: Slot::new(4), batch: batch() },
        Record::Trim { slot: Slot::new(4) },
        Record::Entry {
            slot: Slot::new(4),
            ballot: ballot(),
            first_index: Index::new(2),
            skipped: vec![0, 2],
            delivered_at_ms: 1_700_000_000_000,
            batch: batch(),
        },
        Record::Format { version: FormatVersion::NEWEST },
        Record::Summary(Summary::Learner {
            storage,
            epoch: None,
            slot: Slot::new(5),
            index: Index::new(6),
            format: FormatVersion::NEWEST,
        }),
    ];
    let encoded = |record: Record| {
        let mut out = BytesMut::new();
        record.encode(&mut out);
        out.to_vec()
    };
    let batches = [batch(), raise(), seal()].map(|batch| batch.bytes().to_vec());
    records.map(encoded).into_iter().chain(batches).collect()
}

fn frames() -> Vec<Vec<u8>> {
    let messages = to_acceptors().into_iter().chain(to_proposers()).chain(to_others());
    let envelope = |(nth, message)| {
        let epoch = if nth % 4 == 0 { later() } else { epoch() };
        Envelope { from: node(1), epoch: Some(epoch.id()), message }
    };
    messages.enumerate().map(|it| frame::encode(&envelope(it)).to_vec()).collect()
}

fn to_acceptors() -> Vec<Message> {
    let (ballot, slot) = (ballot(), Slot::new(4));
    vec![
        Message::Acceptor(ToAcceptor::Identify { nonce: 0 }),
        Message::Acceptor(ToAcceptor::Identify { nonce: 8 }),
        Message::Acceptor(ToAcceptor::Form { epoch: epoch() }),
        Message::Acceptor(ToAcceptor::Begun { epoch: later() }),
        Message::Acceptor(ToAcceptor::Prepare { ballot, from_slot: slot }),
        Message::Acceptor(ToAcceptor::Accept {
            ballot,
            slot,
            first_unchosen: slot,
            learner: Some(LearnerId(node(7))),
            batch: batch(),
        }),
        Message::Acceptor(ToAcceptor::HighestVote { nonce: 8 }),
        Message::Acceptor(ToAcceptor::Fetch { from_slot: slot }),
        Message::Acceptor(ToAcceptor::Remembered { ballot, slot }),
        Message::Acceptor(ToAcceptor::Durable {
            learner: LearnerId(node(7)),
            storage: StorageId(Uuid::from_u128(9)),
            slot,
            format: FormatVersion::FIRST,
        }),
        Message::Acceptor(ToAcceptor::Durable {
            learner: LearnerId(node(7)),
            storage: StorageId(Uuid::from_u128(9)),
            slot,
            format: FormatVersion::NEWEST,
        }),
        Message::Witness(ToPreVoteResponder::Heartbeat { ballot }),
        Message::Witness(ToPreVoteResponder::IsLeaderAlive { nonce: 8 }),
        Message::Witness(ToPreVoteResponder::Resign { ballot }),
    ]
}

fn to_proposers() -> Vec<Message> {
    let (ballot, slot, acceptor) = (ballot(), Slot::new(4), AcceptorId(node(4)));
    let pressure = JournalPressure { full: true, lagging: BTreeSet::from([LearnerId(node(7))]) };
    let command = write().to_bytes();
    let commands = vec![Submission { id: name(), command }];
    let messages = [
        ToProposer::Identity(identity()),
        ToProposer::Promise {
            acceptor,
            ballot,
            from_slot: slot,
            accepted: accepted(),
            next_slot: Some(slot),
            trimmed_slot: slot,
            learned_slot: slot,
            led: vec![(slot, ballot)],
        },
        ToProposer::Vote(vote()),
        ToProposer::Nack { acceptor, ballot, slot: Some(slot), refusal: Refusal::Promised(ballot) },
        ToProposer::LeaderAlive { acceptor, nonce: 8, led: true, promised: Some(ballot) },
        ToProposer::HeartbeatAck { acceptor, ballot, pressure },
        ToProposer::Heartbeat { ballot },
        ToProposer::Resign { ballot },
        ToProposer::Submit { session: name().session, number: 3, commands },
        ToProposer::ResolveSlots { from_slot: slot, through: slot },
        ToProposer::Delivered {
            learner: LearnerId(node(7)),
            slot,
            format: None,
            quota: None,
            file: None,
        },
        ToProposer::Delivered {
            learner: LearnerId(node(7)),
            slot,
            format: Some(FormatVersion::NEWEST),
            quota: Some(Quota::NEW),
            file: None,
        },
        ToProposer::Stored { learner: LearnerId(node(7)), nonce: 8 },
        ToProposer::AskEpoch,
        ToProposer::Epoch(Some(later())),
    ];
    messages.map(Message::Proposer).into()
}

fn to_others() -> Vec<Message> {
    let (ballot, slot, acceptor) = (ballot(), Slot::new(4), AcceptorId(node(4)));
    let (learner, proposer, names) = (LearnerId(node(7)), ProposerId(node(2)), vec![name()]);
    let lagging = BTreeSet::from([learner]);
    let missing = BTreeSet::from([acceptor]);
    let outcome = Outcome::Applied { first: Index::new(1), last: Index::new(2) };
    let notices = vec![Notice { id: name(), outcome, slot, ballot, keys: Bytes::new() }];
    let from = Some(Index::new(3));
    let reading = Reading { linearizable: true, after: Index::new(2), from, limit: 5 };
    let lookup = Bytes::from_static(b"key");
    let subjects = [Subject::Values(reading), Subject::Keys { linearizable: true, lookup }];
    let questions = subjects.map(|subject| ForwardedRead { number: 6, subject }).into();
    let part = SnapshotPart { slot, offset: 0 };
    let learners = [
        ToLearner::Vote(vote()),
        ToLearner::Proposed(Accepted { slot, ballot, batch: batch() }),
        ToLearner::Chosen(Accepted { slot, ballot, batch: batch() }),
        ToLearner::Heartbeat { ballot, first_unchosen: slot },
        ToLearner::Votes {
            acceptor,
            from_slot: slot,
            votes: accepted(),
            next_slot: None,
            trimmed_slot: slot,
        },
        ToLearner::HighestVote { acceptor, nonce: 8, slot },
        ToLearner::Identity(identity()),
        ToLearner::FetchEntries { learner, from_slot: slot, part: Some(part) },
        ToLearner::Snapshot { learner, part, length: 3, bytes: Bytes::from_static(b"abc") },
        ToLearner::Entries { learner, entries: accepted(), delivered_slot: slot },
        ToLearner::Checkpoint { learner, index: Index::new(4), requests: 0, hash: 99 },
        ToLearner::AwaitStored { nonce: 8, slot, leaving: [].into() },
        ToLearner::AskEpoch,
        ToLearner::Epoch(Some(later())),
        ToLearner::Questions { gateway: node(9), questions },
    ];
    let body = Some(Bytes::from_static(b"{}"));
    let pages = vec![ReadPage { number: 6, body }, ReadPage { number: 7, body: None }];
    let clients = [
        ToGateway::Notices { learner, notices, format: FormatVersion::FIRST },
        ToGateway::Refused {
            proposer,
            number: 3,
            ids: names.clone(),
            reason: RejectReason::NoQuorum { need: 2, have: 1, missing },
        },
        ToGateway::Abandoned {
            proposer,
            number: 3,
            ids: names,
            reason: RejectReason::JournalFull { lagging },
        },
        ToGateway::Leading { ballot, format: FormatVersion::FIRST },
        ToGateway::Pages { learner, pages },
    ];
    learners.map(Message::Learner).into_iter().chain(clients.map(Message::Gateway)).collect()
}

fn accepted() -> Vec<Accepted> {
    let one = |slot| Accepted { slot: Slot::new(slot), ballot: ballot(), batch: batch() };
    vec![one(4), one(5)]
}

fn vote() -> Vote {
    let acceptor = AcceptorId(node(4));
    Vote { acceptor, slot: Slot::new(4), ballot: ballot(), digest: batch().digest() }
}

fn identity() -> Identity {
    let storage = StorageId(Uuid::from_u128(9));
    let epoch = Some(epoch());
    Identity { nonce: 0, acceptor: AcceptorId(node(4)), storage, epoch, active: true }
}

fn epoch() -> Epoch {
    Epoch {
        cluster: "paxos".to_owned(),
        acceptors: BTreeMap::from([(AcceptorId(node(4)), StorageId(Uuid::from_u128(9)))]),
        learners: BTreeSet::from([LearnerId(node(7)), LearnerId(node(8))]),
        limits: LogLimits { idempotency_window: 10, session_window: 20, sessions_max: 30 },
        succession: None,
        machines: None,
    }
}

/// The epoch after [`epoch`].
fn later() -> Epoch {
    let founded = epoch().digest();
    let succession =
        Succession { number: 2, founded, seal: Slot::new(3), ballot: ballot(), file: None };
    Epoch { succession: Some(succession), ..epoch() }
}

fn ballot() -> Ballot {
    Ballot { round: 300, proposer: ProposerId(node(2)), incarnation: Incarnation(9) }
}

fn name() -> CommandId {
    CommandId { session: SessionId(Uuid::from_u128(7)), sequence: Sequence(3) }
}

fn write() -> Command {
    let key = Some(IdempotencyKey::of(b"key"));
    let values = vec![Bytes::from_static(b"1"), Bytes::from_static(b"\"two\"")];
    Command {
        id: name(),
        lowest_open: Sequence(2),
        origin: node(9),
        operation: Operation::Write { key, guards: None, values },
    }
}

fn batch() -> Batch {
    let open = Command { operation: Operation::Open, ..write() };
    let cancel = Command { operation: Operation::Cancel { target: name() }, ..write() };
    Batch::of(&[open, write(), cancel])
}

/// The batch that puts a format version in force.
fn raise() -> Batch {
    let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
    Batch::of(&[Command { operation, ..write() }])
}

/// The batch that ends the first epoch.
fn seal() -> Batch {
    Batch::of(&[Command { operation: Operation::Seal { epoch: later() }, ..write() }])
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("ids here are from 1 to 99")
}

//! The directed case for users: random calls go through nodes whose copies of the table are old or
//! missing, while rights change, commands repeat and learners start from snapshots.
//!
//! The oracle keeps its own record of the rights. The outcome of a call must fit the rights at some
//! moment between its beginning and its end. Logins last while they are used at any node.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use paxosd_core::kv::users::{
    Attempts, Credential, Edit, KnownLogins, Lifetime, Login, Permission, ROOT, Replica, Setback,
};
use paxosd_core::kv::{
    KeyRange, Lookup, LookupContent, Op, Put, Range, Refusal, Request, Scope, Store, Txn,
};
use paxosd_core::paxos::state_machine::{Outcome, StateMachine};
use paxosd_core::types::{
    Batch, Command, CommandId, FormatVersion, Operation, Pass, Sequence, SessionId,
};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use uuid::Uuid;

use super::directed::{ballot, formed_learner};
use super::ground;
use crate::rng::SimRng;

const USERS: [&str; 2] = ["ann", "bob"];
const KEYS: [&str; 2] = ["a", "b"];
const ROLE: &str = "team";

const LIFETIME: Lifetime = Lifetime { lasts_ms: 1000, is_prolonged: true };

pub(super) fn no_call_is_judged_by_an_old_table() {
    let mut counts = BTreeMap::<bool, u32>::new();
    for seed in 0..40 {
        let mut world = World::new(SimRng::of_seed(seed));
        let mut nodes = [Node::default(), Node::default()];
        for _ in 0..200 {
            for node in &mut nodes {
                world.disturb(node);
                *counts.entry(world.call(node)).or_default() += 1;
                world.pass_time(node);
            }
        }
    }
    assert!(counts.values().all(|count| (2_000..14_000).contains(count)), "one-sided: {counts:?}");
}

/// What the oracle knows.
#[derive(Default)]
struct Rights {
    is_enabled: bool,
    /// The user of each valid token.
    tokens: BTreeMap<u8, &'static str>,
    members: BTreeSet<&'static str>,
    /// Whether the role may read a key, and whether it may write it.
    keys: BTreeMap<&'static str, (bool, bool)>,
}

#[derive(Clone, Copy)]
struct Call {
    /// Nobody has the token 0.
    token: u8,
    key: &'static str,
    reads: bool,
    writes: bool,
}

#[derive(Default)]
struct Node {
    replica: Replica,
    logins: KnownLogins,
}

struct World {
    rng: SimRng,
    log: StateMachine,
    /// The stores of learners that lag.
    past: Vec<Store>,
    sent: Vec<(Command, Option<Outcome>)>,
    rights: Rights,
    last_token: u8,
    now_ms: u64,
    /// For each token, until when it must be valid, and from when it must not.
    ends: BTreeMap<u8, (u64, u64)>,
}

impl Rights {
    fn allow(&self, call: Call) -> bool {
        let is_member = self.tokens.get(&call.token).is_some_and(|it| self.members.contains(it));
        let (may_read, may_write) = self.keys.get(call.key).copied().unwrap_or_default();
        !self.is_enabled || is_member && (may_read || !call.reads) && (may_write || !call.writes)
    }
}

impl Node {
    fn fetch(&mut self, from: &Store, token: u8, is_linearizable: bool) {
        let found = from.look_up(&self.replica.lookup(vec![[token; 32]])).content;
        let LookupContent::Users(fetched) = found else { panic!("a node gets no table") };
        self.logins.lifetime = LIFETIME;
        self.logins.remember(&fetched.logins);
        if let Some(next) = self.replica.after(&fetched, is_linearizable) {
            let version = |it: &Replica| it.table().map(|table| table.version);
            assert!(version(&next) > version(&self.replica), "a node goes back to an older table");
            self.replica = next;
        }
    }

    fn admit(&mut self, token: u8, now_ms: u64) -> Option<(Option<Pass>, Scope)> {
        if self.replica.is_open() {
            return Some((None, Scope::ALL));
        }
        let (table, generation) =
            (self.replica.table()?, self.logins.on_use(&[token; 32], now_ms)?);
        let user = table.users.values().find(|user| user.generation == generation)?;
        Some((Some(user.pass()), table.scope_of(user)))
    }
}

impl World {
    fn new(rng: SimRng) -> Self {
        let log = formed_learner().log().expect("it is formed").clone();
        let (past, sent, rights, ends) = Default::default();
        let mut world = Self { rng, log, past, sent, rights, last_token: 0, now_ms: 0, ends };
        world.choose(Operation::RaiseFormat { version: FormatVersion::USERS });
        world.choose(Operation::Open);
        let early = world.edit(Edit::Prolong { tokens: Vec::new(), now_ms: 0, expires_ms: 1 });
        let as_older = Some(Outcome::KeysRefused(Refusal::Malformed));
        assert!(early == as_older, "an older learner has another outcome");
        world.choose(Operation::RaiseFormat { version: FormatVersion::PROLONGED_LOGINS });
        for name in USERS.into_iter().chain([ROOT]) {
            world.add_user(name);
        }
        world.edit(Edit::GrantRole(ROOT.into(), ROOT.into()));
        world.edit(Edit::AddRole(ROLE.into()));
        world
    }

    fn disturb(&mut self, node: &mut Node) {
        match self.rng.random_range(0..20) {
            0 => {
                *node = Node::default();
                // Such a call asks no learner.
                let shows_status = node.admit(0, self.now_ms).is_some();
                assert!(!shows_status || !self.rights.is_enabled, "a node admits everybody");
            }
            1 => node.fetch(self.past.choose(&mut self.rng).expect("there were edits"), 0, false),
            2 => {
                let restored = Store::decode(self.log.store().to_bytes()).ok();
                assert!(
                    restored.as_ref() == Some(self.log.store()),
                    "a snapshot changes the users"
                );
            }
            3 | 4 => {
                let (command, outcome) = self.sent.choose(&mut self.rng).expect("some are").clone();
                assert!(self.deliver(command) == outcome, "a repeated command has a new outcome");
            }
            5..=12 => self.change_rights(),
            _ => {}
        }
    }

    /// Returns whether the call was carried out.
    fn call(&mut self, node: &mut Node) -> bool {
        let token = self.last_token.saturating_sub(self.rng.random_range(0..3));
        let (key, (reads, writes)) = (self.any(&KEYS), self.any_access());
        let call = Call { token, key, reads, writes };
        let mut fitting = self.fitting(call).to_vec();
        // The node checks the caller, and then the rights may change before a learner acts.
        let mut admitted = node.admit(token, self.now_ms);
        if self.rng.random_ratio(1, 8) {
            self.change_rights();
            fitting.extend(self.fitting(call));
        }
        if let Some((_, latest)) = self.ends.get_mut(&token).filter(|it| self.now_ms < it.1) {
            *latest = LIFETIME.end_after(self.now_ms + LIFETIME.pause_ms());
        }
        let mut attempts = Attempts::default();
        while let Err(setback) = self.attempt(call, admitted.clone()) {
            if !attempts.confirms_after(setback) {
                assert!(fitting.contains(&false), "a caller with the right is refused");
                return false;
            }
            node.fetch(self.log.store(), token, true);
            admitted = node.admit(token, self.now_ms);
        }
        assert!(fitting.contains(&true), "a caller without the right is served");
        if let Some((earliest, _)) = self.ends.get_mut(&token).filter(|it| self.now_ms < it.0)
            && admitted.is_some_and(|(pass, _)| pass.is_some())
        {
            *earliest = self.now_ms + LIFETIME.lasts_ms;
        }
        true
    }

    /// Whether the call is allowed if its login ends as early as it may, and as late.
    fn fitting(&self, call: Call) -> [bool; 2] {
        let ends: [u64; 2] = self.ends.get(&call.token).copied().unwrap_or_default().into();
        ends.map(|end| {
            self.rights.allow(if self.now_ms < end { call } else { Call { token: 0, ..call } })
        })
    }

    /// The node writes its uses after a pause. Sometimes an outage lets all logins expire first.
    fn pass_time(&mut self, node: &mut Node) {
        let is_outage = self.rng.random_ratio(1, 100);
        self.now_ms += if is_outage { 2 * LIFETIME.lasts_ms } else { LIFETIME.pause_ms() };
        while let Some((edit, tokens)) = node.logins.take_uses(self.now_ms) {
            self.edit(edit);
            for [token, ..] in tokens {
                node.fetch(self.log.store(), token, true);
            }
        }
    }

    fn attempt(
        &mut self,
        call: Call,
        admitted: Option<(Option<Pass>, Scope)>,
    ) -> Result<(), Setback> {
        let (pass, scope) = admitted.ok_or(Setback::Denied)?;
        let is_refused = if call.writes {
            let put = Op::Put(Put { returns_previous: call.reads, ..Put::new(call.key, "") });
            let nested = Request::Txn(Txn::of(vec![Op::Txn(Txn::of(vec![put]))]));
            let request = scope.confine(nested).map_err(|_| Setback::Denied)?.to_bytes();
            // A write to the list needs the same pass.
            let operation = if self.rng.random() {
                Operation::Keys { request }
            } else {
                Operation::Write { key: None, guards: None, values: vec![Bytes::from_static(b"1")] }
            };
            self.choose(operation.with_pass(pass))
                == Some(Outcome::KeysRefused(Refusal::NotAdmitted))
        } else {
            let lookup = Lookup::Range(Range::of(KeyRange::One(call.key.into())));
            scope.check_lookup(&lookup).map_err(|_| Setback::Denied)?;
            let found = self.log.store().look_up(&lookup.with_pass(pass));
            found.content == LookupContent::Refused(Refusal::NotAdmitted)
        };
        if is_refused { Err(Setback::NotAdmitted) } else { Ok(()) }
    }

    fn change_rights(&mut self) {
        let (user, key, access) = (self.any(&USERS), self.any(&KEYS), self.any_access());
        let keys = KeyRange::prefix(key.into());
        match self.rng.random_range(0..20) {
            0 | 1 => {
                self.rights.is_enabled = self.rng.random_ratio(5, 6);
                self.edit(Edit::Enable(self.rights.is_enabled));
            }
            2 => {
                self.rights.tokens.retain(|_, it| *it != user);
                self.edit(Edit::SetPassword(user.into(), Bytes::new()));
            }
            3 => {
                self.rights.tokens.retain(|_, it| *it != user);
                self.rights.members.remove(user);
                self.edit(Edit::DeleteUser(user.into()));
                self.add_user(user);
            }
            4 => {
                self.rights.members.remove(user);
                self.edit(Edit::RevokeRole(user.into(), ROLE.into()));
            }
            5 => {
                self.rights.keys.remove(key);
                self.edit(Edit::Forbid(ROLE.into(), keys));
            }
            6..=10 => {
                self.rights.members.insert(user);
                self.edit(Edit::GrantRole(user.into(), ROLE.into()));
            }
            11..=15 => {
                self.rights.keys.insert(key, access);
                self.edit(Edit::Permit(ROLE.into(), Permission::new(keys, access.0, access.1)));
            }
            _ => {
                self.last_token += 1;
                self.rights.tokens.insert(self.last_token, user);
                let generation =
                    self.log.store().users().users.get(user).expect("it is").generation;
                let (now_ms, end) = (self.now_ms, LIFETIME.end_after(self.now_ms));
                self.ends.insert(self.last_token, (now_ms + LIFETIME.lasts_ms, end));
                let login = Login::new([self.last_token; 32], generation, end);
                self.edit(Edit::LogIn { login, now_ms });
            }
        }
    }

    fn add_user(&mut self, name: &str) {
        self.edit(Edit::AddUser(name.into(), Credential::Password(Bytes::new())));
    }

    fn edit(&mut self, edit: Edit) -> Option<Outcome> {
        self.past.push(self.log.store().clone());
        let request = Request::Users(Box::new(edit)).to_bytes();
        self.choose(Operation::Keys { request }.with_pass(Some(Pass::File)))
    }

    fn choose(&mut self, operation: Operation) -> Option<Outcome> {
        let session = SessionId(Uuid::from_u128(1 << 100));
        let id = CommandId { session, sequence: Sequence(self.log.slot().get()) };
        let command =
            Command { id, lowest_open: Sequence(0), origin: ground::gateway(), operation };
        let outcome = self.deliver(command.clone());
        self.sent.push((command, outcome));
        outcome
    }

    fn deliver(&mut self, command: Command) -> Option<Outcome> {
        let delivered = self.log.deliver(self.log.slot().next(), ballot(5), Batch::of(&[command]));
        Some(delivered.ok()?.deliveries.first()?.outcome)
    }

    fn any_access(&mut self) -> (bool, bool) {
        self.any(&[(true, false), (false, true), (true, true)])
    }

    fn any<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).expect("there are choices")
    }
}

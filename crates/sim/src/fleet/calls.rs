//! The operator's calls and requests, which go through the coordinators as those of the command
//! line do, and the directed cases for them.

use std::time::Duration;

use paxosd_core::paxos::coordinator::{CallOutcome, ForwardedCall, Request, RequestFailure};
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::paxos::proposer::{ChangeMembers, ChangeRefusal, Members};
use paxosd_core::types::Epoch;
use rand::seq::IndexedRandom as _;

use super::computer::members_of;
use super::coordination::Process;
use super::operator::table;
use super::{Computer, Fleet};

/// The timeout of one call or request of the operator.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);

/// How often the operator tries a call or a request.
const ATTEMPTS_MAX: usize = 200;

/// The pause before the operator tries again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Fleet {
    /// Makes a call at any member, and repeats it until a leader has decided it.
    pub(super) fn call(&mut self, call: &MemberCall) -> Result<Epoch, CallRefusal> {
        let mut may_be_applied = false;
        for _ in 0..ATTEMPTS_MAX {
            let process = self.any_member_that_reaches_a_leader();
            let outcome = self.call_at(process, call.clone(), |_| {});
            may_be_applied |= outcome.is_unknown();
            match outcome.result {
                Ok(epoch) => return Ok(self.checked(epoch.expect("a call has made the table"))),
                // The operator sees that an earlier attempt has worked.
                Err(CallRefusal::NotFound | CallRefusal::NotLearner) if may_be_applied => {
                    return Ok(self.read());
                }
                Err(
                    CallRefusal::NotLeader
                    | CallRefusal::Timeout
                    | CallRefusal::NoQuorum
                    | CallRefusal::Format
                    | CallRefusal::FilesDiffer,
                ) => self.pass(RETRY_PAUSE),
                Err(refusal) => return Err(refusal),
            }
        }
        panic!("a call gets its response");
    }

    /// Makes one attempt of a call at `process`. `meanwhile` runs at each step until the call ends.
    pub(super) fn call_at(
        &mut self,
        process: Process,
        call: MemberCall,
        mut meanwhile: impl FnMut(&mut Self),
    ) -> CallOutcome {
        let id = self.coordinate(process.number, |coordinator, context, _| {
            coordinator.forward_call(context.now, call, ATTEMPT_TIMEOUT)
        });
        let id = id.expect("the machine runs");
        self.until("a call ends within its timeout", |fleet| {
            fleet.submit();
            meanwhile(fleet);
            if !fleet.is_running(process) {
                return Some(CallOutcome::undecided(true));
            }
            fleet.computer(process.number).ended_calls.remove(&id)
        })
    }

    /// Sends the leader the request that `request` makes for the leader's epoch, and repeats that
    /// until it succeeds. Returns the number of the machine that has responded.
    pub(super) fn request(&mut self, request: impl Fn(&Epoch) -> Request) -> u64 {
        for _ in 0..ATTEMPTS_MAX {
            let process = self.leading_process();
            let epoch = self.computer(process.number).proposer_epoch().expect("it leads");
            let request = request(epoch);
            match self.request_at(process, request) {
                Ok(()) => return process.number,
                Err(_) => self.pass(RETRY_PAUSE),
            }
        }
        panic!("a request succeeds once the faults are over");
    }

    /// Makes one attempt of a request at `process`.
    pub(super) fn request_at(
        &mut self,
        process: Process,
        request: Request,
    ) -> Result<(), RequestFailure> {
        self.observe(process.number);
        let id = self.coordinate(process.number, |coordinator, context, _| {
            coordinator.request(context.now, request, ATTEMPT_TIMEOUT)
        });
        let id = id.expect("the machine runs");
        self.until("a request ends within its timeout", |fleet| {
            if !fleet.is_running(process) {
                return Some(Err(RequestFailure::LeadershipLost));
            }
            fleet.computer(process.number).ended_requests.remove(&id)
        })
    }

    /// Hands the leadership to the machine `number`, as `members lead` does.
    pub(super) fn move_leader(&mut self, number: u64) {
        let successor = self.computer(number).own.proposer();
        self.request(|_| Request::MoveLeader(successor));
    }

    /// Makes exactly the expected machines the members, as `members add` and `members remove` do
    /// for nodes.
    pub(super) fn change_members_to_expected(&mut self) {
        let members = members_of(&self.expected);
        let number = self.request(|epoch| {
            let members = members.clone();
            let change = ChangeMembers { epoch: epoch.number(), members, renewed: [].into() };
            Request::ChangeMembers(change)
        });
        let epoch = self.computer(number).proposer_epoch();
        assert!(
            epoch.is_none_or(|epoch| Members::of(epoch) == members),
            "a change of the members succeeds only when it is made"
        );
    }

    /// Waits for a leader, and returns its process.
    pub(super) fn leading_process(&mut self) -> Process {
        self.until("the cluster has a leader", |fleet| {
            let leader = fleet.usable_computers().find(|computer| computer.leads(fleet.now))?;
            fleet.process(leader.own.number)
        })
    }

    fn any_member_that_reaches_a_leader(&mut self) -> Process {
        self.until("the cluster has a leader", |fleet| {
            let is_connected = |computer: &&Computer| {
                computer.life.refusal().is_none() && computer.known_leader(fleet.now).is_some()
            };
            let connected = fleet.usable_computers().filter(is_connected);
            let numbers: Vec<_> = connected.map(|computer| computer.own.number).collect();
            let number = *numbers.choose(&mut fleet.rng)?;
            fleet.process(number)
        })
    }

    /// Returns the machines of the real cluster that respond.
    fn usable_computers(&self) -> impl Iterator<Item = &Computer> {
        self.computers.values().filter(|computer| !computer.is_apart && computer.responds())
    }

    /// Checks the `epoch` in the response to a call, and returns it.
    fn checked(&mut self, epoch: Epoch) -> Epoch {
        assert!(epoch.number() >= self.answered, "a response has all earlier changes");
        self.answered = epoch.number();
        let has_joined = |computer: &&Computer| {
            computer.own.votes_in(&epoch) && computer.voted_in >= epoch.number()
        };
        let joined = self.computers.values().filter(has_joined).count();
        assert!(2 * joined > epoch.acceptors.len(), "a quorum has the epoch of a response");
        epoch
    }
}

/// The leader crashes when it has sealed a removal, before it can respond.
pub(crate) fn a_removal_succeeds_although_its_leader_crashes() {
    let mut fleet = Fleet::new(1, 4);
    fleet.move_leader(1);
    let process = fleet.process(2).expect("it runs");
    let call = MemberCall::Remove(fleet.id_of(4));
    fleet.pass(Duration::from_secs(1));
    let outcome = fleet.call_at(process, call, |fleet| {
        if fleet.computer(3).member_table.is_some() {
            fleet.crash(1, None);
        }
    });
    assert!(fleet.process(1).is_none(), "the leader has crashed in time");
    assert!(outcome.result.is_ok(), "a call that has taken effect is not refused");
}

/// The first attempt of a removal begins the change and loses its caller. The call is repeated
/// while the remaining machines have no quorum, which passes.
pub(crate) fn a_repeated_call_waits_for_its_first_attempt() {
    let mut fleet = Fleet::new(1, 3);
    fleet.move_leader(1);
    fleet.pass(Duration::from_secs(1));
    let call = MemberCall::Remove(fleet.id_of(3));
    let first = fleet.coordinate(1, |coordinator, context, out| {
        let call = ForwardedCall { call: call.clone(), has_begun: false, timeout: ATTEMPT_TIMEOUT };
        coordinator.decide_call(context, call, None, out)
    });
    fleet.until("the leader begins the change", |fleet| {
        let now = fleet.now;
        fleet.computer(1).proposer()?.status(now).change
    });
    fleet.coordinate(1, |coordinator, _, _| coordinator.cancel(first.expect("the leader runs")));
    fleet.crash(2, Some(fleet.now + Duration::from_secs(2)));
    fleet.pass(Duration::from_millis(300));
    let leader = fleet.process(1).expect("the leader runs");
    let outcome = fleet.call_at(leader, call, |_| {});
    fleet.pass(ATTEMPT_TIMEOUT);
    assert!(fleet.computer(1).member_table.is_some(), "the first attempt finishes");
    assert!(outcome.result.is_ok(), "a call that has taken effect is not refused");
}

/// One call names all machines.
pub(crate) fn a_refused_removal_of_several_machines_removes_none() {
    let mut fleet = Fleet::new(1, 3);
    fleet.add(None);
    fleet.check();
    let ids = [1, 2, 3, 4].map(|number| fleet.id_of(number)).to_vec();
    let result = fleet.call(&MemberCall::RemoveAll(ids));
    assert!(table(&fleet.read()).entries.len() == 4, "a refused call changes nothing");
    assert_eq!(result, Err(CallRefusal::LastMember));
}

/// A call removes a machine that the files still list, and a request adds its nodes again.
pub(crate) fn a_removed_machine_of_the_file_is_added_again() {
    let mut fleet = Fleet::new(1, 3);
    let call = MemberCall::Remove(fleet.id_of(3));
    fleet.call(&call).expect("a member can be removed");
    let leader = fleet.leading_process();
    let epoch = fleet.computer(leader.number).proposer_epoch().expect("it leads");
    let (mut members, epoch) = (Members::of(epoch), epoch.number());
    let machine = &fleet.computer(3).own;
    members.acceptors.insert(machine.acceptor());
    members.learners.insert(machine.learner());
    let change = ChangeMembers { epoch, members, renewed: [].into() };
    let result = fleet.request_at(leader, Request::ChangeMembers(change));
    assert!(
        result != Err(RequestFailure::Refused(ChangeRefusal::Busy)),
        "a machine of the file can return"
    );
    assert_eq!(result, Ok(()));
    fleet.check();
}

/// A request takes the votes of a machine, in a cluster without a table.
pub(crate) fn a_request_ends_when_the_members_have_changed() {
    let mut fleet = Fleet::new(1, 3);
    fleet.expected.pop();
    fleet.change_members_to_expected();
}

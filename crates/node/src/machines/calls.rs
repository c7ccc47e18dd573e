//! Forwards a call that changes the machines, such as adding a member, to the leader, and runs it
//! there.

use std::task::Poll;
use std::time::Duration;

use hyper::StatusCode;
use paxosd_config::{Config, MachineConfig};
use paxosd_core::gossip::Host;
use paxosd_core::paxos::machines::{CallRefusal, MACHINES_KEY, MemberCall, first_table};
use paxosd_core::paxos::proposer::Calling;
use paxosd_core::types::NodeId;
use paxosd_core::types::machines::{Machine, Table};
use paxosd_http::{Address, ClientError};
use paxosd_storage::member_table::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::Shared;
use crate::gossip::{Call, GossipHandle};
use crate::proposer::ProposerHandle;

/// The path at which a proposer accepts a [`CallRequest`].
pub const PATH: &str = "/members/machines";

/// How often the proposer is polled for the result of a running membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between two attempts to find the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long to keep waiting for the leader's response after the deadline of a membership request
/// has passed.
const RESPONSE_WAIT_AFTER_DEADLINE: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize, Deserialize)]
pub struct CallRequest {
    pub call: MemberCall,
    /// Whether an earlier leader may already have proposed the change; see [`Calling::has_begun`].
    /// `Some` only if a node forwards the call to the leader.
    pub has_begun: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct CallResponse {
    /// The epoch after the membership request, or why it was refused. `Ok(None)` means that the
    /// request changed nothing, and that the cluster's log has no table of machines yet.
    pub result: Result<Option<TableEpoch>, CallRefusal>,
    /// Whether a leader may have proposed the change.
    pub has_begun: bool,
}

impl CallResponse {
    /// Returns whether the outcome is unknown: the result is an error, but the membership change
    /// may have happened, or may still happen.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        self.has_begun && matches!(self.result, Err(CallRefusal::NotLeader | CallRefusal::Timeout))
    }
}

/// Sends `call` to the current leader, and retries with each new leader, until one has decided it
/// or `timeout` has passed.
pub async fn ask_leader(shared: &Shared, call: MemberCall, timeout: Duration) -> CallResponse {
    let deadline = Instant::now() + timeout;
    let mut has_begun = false;
    while Instant::now() < deadline {
        if let Some(leader) = shared.leader_node() {
            let request = CallRequest { call: call.clone(), has_begun: Some(has_begun) };
            let response = tokio::select! {
                biased;
                response = send_to_leader(shared, leader, &request, deadline) => response,
                () = until_leader_replaced(shared, leader) => not_leader_response(true),
            };
            has_begun |= response.has_begun;
            if let Ok(Some(epoch)) = &response.result {
                shared.take_table(epoch.epoch());
            }
            if !matches!(response.result, Err(CallRefusal::NotLeader)) {
                return CallResponse { has_begun, ..response };
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    not_leader_response(has_begun)
}

/// Sends `request` to `leader` once. If this fails but the leader may have received the request,
/// the response has `has_begun` set.
async fn send_to_leader(
    shared: &Shared,
    leader: NodeId,
    request: &CallRequest,
    deadline: Instant,
) -> CallResponse {
    let Some(to) = shared.config().node(leader).map(|node| Address::new(&node.host, node.api_port))
    else {
        return not_leader_response(false);
    };
    let remaining = deadline.saturating_duration_since(Instant::now());
    let path = format!("{PATH}?timeout_ms={}", remaining.as_millis().max(1));
    match shared
        .http
        .post_json(
            &to,
            &path,
            json!(request).to_string().into(),
            remaining + RESPONSE_WAIT_AFTER_DEADLINE,
        )
        .await
    {
        Ok(reply) if reply.status == StatusCode::NOT_FOUND => {
            CallResponse { result: Err(CallRefusal::Format), has_begun: false }
        }
        Ok(reply) => serde_json::from_slice(&reply.body)
            .unwrap_or(not_leader_response(!reply.status.is_client_error())),
        Err(error) => not_leader_response(!matches!(error, ClientError::NotSent { .. })),
    }
}

/// Waits until a node other than `leader` is the leader. The caller uses this to stop waiting for a
/// hung leader, which never responds.
async fn until_leader_replaced(shared: &Shared, leader: NodeId) {
    while shared.leader_node().is_none_or(|current| current == leader) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Returns the response for a request that no leader has decided. `has_begun` says whether a leader
/// may have proposed the change.
const fn not_leader_response(has_begun: bool) -> CallResponse {
    CallResponse { result: Err(CallRefusal::NotLeader), has_begun }
}

/// Runs a membership request at this node's proposer until it is decided. Returns `None` if the
/// node is stopping.
pub async fn run_here(
    (shared, proposer, gossip): (&Shared, &ProposerHandle, &GossipHandle),
    CallRequest { call, has_begun }: CallRequest,
    timeout: Duration,
) -> Option<CallResponse> {
    let exposed_key = exposed_key_fingerprint(shared, &call);
    let mut calling = Box::new(Calling::new(call, shared.clock.now() + timeout));
    calling.has_begun = has_begun.unwrap_or(false);
    calling.exposed_key = exposed_key;
    loop {
        calling.first = agreed_initial_table(shared, gossip).await;
        let polled;
        (calling, polled) = proposer.poll_call(calling).await?;
        if let Poll::Ready(result) = polled {
            return Some(CallResponse {
                result: result.map(TableEpoch::new),
                has_begun: calling.has_begun,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the first table of machines to store in the cluster's log, or `None` if the log already
/// has one. The table is built from this node's configuration file, and only if most voting
/// machines list the same machines.
async fn agreed_initial_table(shared: &Shared, gossip: &GossipHandle) -> Option<Table> {
    let epoch = shared.epoch.borrow().clone().filter(|epoch| epoch.machines.is_none())?;
    let file = shared.config().lines()?;
    let view = gossip.ask(Call::View).await?;
    first_table(&epoch, (&file, MachineConfig::id_groups()), &view.published(MACHINES_KEY))
}

/// Returns the fingerprint of the secret key with which the nodes authenticate each other, if the
/// membership request `call` may expose that key outside the cluster.
///
/// A removed machine keeps its copy of the key. Also, until authentication is enabled, any caller
/// can add a machine or change a machine's address, and so obtain the key.
fn exposed_key_fingerprint(shared: &Shared, call: &MemberCall) -> Option<u32> {
    let guard = shared.access.guard();
    let is_exposed = match call {
        MemberCall::Remove(_) => true,
        MemberCall::Add(new) => new.replaces.is_some() || !guard.are_users_enabled(),
        MemberCall::Edit(_, edit) => edit.values().any(Option::is_none),
        MemberCall::Read
        | MemberCall::Start(..)
        | MemberCall::Promote(_)
        | MemberCall::Arrive(..) => false,
        MemberCall::Update(..) => !guard.are_users_enabled(),
    };
    guard.keys.as_ref()?.fingerprints().next().filter(|_| is_exposed)
}

/// Returns why the machine address in `call` is unusable, or `None` if it is usable. Also returns
/// `None` if another member already has the address, because the leader refuses that case itself.
pub fn address_fault(shared: &Shared, call: &MemberCall) -> Option<String> {
    let config = shared.config();
    let from_file = || Some(Table::of_file(&config.lines()?, MachineConfig::id_groups()));
    let table = shared
        .member_table()
        .map(|member_table| member_table.table().clone())
        .or_else(from_file)?;
    let machine = match call {
        MemberCall::Add(new) => {
            let number = table.last_number + 1;
            let nodes = *table.free.first()?;
            let model = new
                .replaces
                .map_or(table.entries.last(), |replaced| table.numbered(replaced))?
                .machine
                .clone();
            let name = "the-new-machine".to_owned();
            Machine { number, nodes, name, address: new.address.clone(), ..model }
        }
        MemberCall::Update(id, address) => {
            Machine { address: address.clone(), ..table.member(*id)?.machine.clone() }
        }
        MemberCall::Read
        | MemberCall::Start(..)
        | MemberCall::Promote(_)
        | MemberCall::Arrive(..)
        | MemberCall::Remove(_)
        | MemberCall::Edit(..) => return None,
    };
    machine_address_error(&config, &table, &machine)
        .filter(|_| table.at(&machine.address).is_none())
}

/// Returns why `machine` cannot run at its address alongside the other machines in `table`.
fn machine_address_error(config: &Config, table: &Table, machine: &Machine) -> Option<String> {
    if let Err(error) = machine.address.host.parse::<Host>() {
        return Some(error.to_string());
    }
    if machine.address.port == 0 || config.peer_url(&machine.address).is_wildcard() {
        return Some("other machines cannot call this address".to_owned());
    }
    let others = table.entries.iter().map(|it| &it.machine);
    let is_local = |other: &&Machine| config.peer_url(&other.address).is_loopback();
    if table.numbered(machine.number).is_none()
        && !is_local(&machine)
        && others.clone().all(|other| is_local(&other))
    {
        return Some(
            "the members have loopback addresses, which the new one cannot call; change them \
             first, such as with `etcdctl member update`"
                .to_owned(),
        );
    }
    let same_host = others.filter(|other| {
        other.number != machine.number
            && other.address.host.eq_ignore_ascii_case(&machine.address.host)
    });
    config.error_with_machines(&same_host.chain([machine]).cloned().collect::<Vec<_>>())
}

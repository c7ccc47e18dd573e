//! Takes a call that changes the machines to the leader, and runs it there.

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
use paxosd_storage::roster::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::Shared;
use crate::gossip::{Call, GossipHandle};
use crate::proposer::ProposerHandle;

/// Where a proposer takes a [`CallRequest`].
pub const PATH: &str = "/members/machines";

/// How often a call takes a step, and how often it looks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long the leader's response may take after its deadline.
const MARGIN: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize, Deserialize)]
pub struct CallRequest {
    pub call: MemberCall,
    /// Present if a node passes the call on to the leader: see [`Calling::has_begun`].
    pub has_begun: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct CallResponse {
    /// There is no epoch if the cluster has no table, and the call has changed nothing.
    pub result: Result<Option<TableEpoch>, CallRefusal>,
    pub has_begun: bool,
}

impl CallResponse {
    /// Whether the change may have happened, or may still happen, despite a refusal.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        self.has_begun && matches!(self.result, Err(CallRefusal::NotLeader | CallRefusal::Timeout))
    }
}

/// Asks whoever leads, until a leader has decided or `timeout` has passed.
pub async fn ask_leader(shared: &Shared, call: MemberCall, timeout: Duration) -> CallResponse {
    let (deadline, mut has_begun) = (Instant::now() + timeout, false);
    while Instant::now() < deadline {
        if let Some(leader) = shared.leader_node() {
            let request = CallRequest { call: call.clone(), has_begun: Some(has_begun) };
            let response = tokio::select! {
                biased;
                response = ask(shared, leader, &request, deadline) => response,
                () = until_replaced(shared, leader) => no_leader(true),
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
    no_leader(has_begun)
}

async fn ask(
    shared: &Shared,
    leader: NodeId,
    request: &CallRequest,
    deadline: Instant,
) -> CallResponse {
    let Some(to) = shared.config().node(leader).map(|it| Address::new(&it.host, it.api_port))
    else {
        return no_leader(false);
    };
    let left = deadline.saturating_duration_since(Instant::now());
    let path = format!("{PATH}?timeout_ms={}", left.as_millis().max(1));
    match shared.http.post_json(&to, &path, json!(request).to_string().into(), left + MARGIN).await
    {
        Ok(reply) if reply.status == StatusCode::NOT_FOUND => {
            CallResponse { result: Err(CallRefusal::Format), has_begun: false }
        }
        Ok(reply) => serde_json::from_slice(&reply.body)
            .unwrap_or(no_leader(!reply.status.is_client_error())),
        Err(error) => no_leader(!matches!(error, ClientError::NotSent { .. })),
    }
}

/// A leader that hangs sends no response.
async fn until_replaced(shared: &Shared, leader: NodeId) {
    while shared.leader_node().is_none_or(|it| it == leader) {
        sleep(RETRY_PAUSE).await;
    }
}

const fn no_leader(has_begun: bool) -> CallResponse {
    CallResponse { result: Err(CallRefusal::NotLeader), has_begun }
}

/// Runs a call at this node's proposer. `None` while the node stops.
pub async fn run_here(
    (shared, proposer, gossip): (&Shared, &ProposerHandle, &GossipHandle),
    CallRequest { call, has_begun }: CallRequest,
    timeout: Duration,
) -> Option<CallResponse> {
    let exposed_key = exposed_key(shared, &call);
    let mut calling = Box::new(Calling::new(call, shared.clock.now() + timeout));
    (calling.has_begun, calling.exposed_key) = (has_begun.unwrap_or(false), exposed_key);
    loop {
        calling.first = agreed_table(shared, gossip).await;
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

async fn agreed_table(shared: &Shared, gossip: &GossipHandle) -> Option<Table> {
    let epoch = shared.epoch.borrow().clone().filter(|it| it.machines.is_none())?;
    let (file, view) = (shared.config().lines()?, gossip.ask(Call::View).await?);
    first_table(&epoch, (&file, MachineConfig::id_groups()), &view.published(MACHINES_KEY))
}

/// A removed machine keeps the key. And before `auth enable`, any caller can add or move one.
fn exposed_key(shared: &Shared, call: &MemberCall) -> Option<u32> {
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

/// Why the machines could not run with the address in `call`. The leader refuses one that is taken.
pub fn address_fault(shared: &Shared, call: &MemberCall) -> Option<String> {
    let config = shared.config();
    let of_file = || Some(Table::of_file(&config.lines()?, MachineConfig::id_groups()));
    let table = shared.roster().map(|it| it.table().clone()).or_else(of_file)?;
    let line = match call {
        MemberCall::Add(new) => {
            let (number, nodes) = (table.last_number + 1, *table.free.first()?);
            let model =
                new.replaces.map_or(table.entries.last(), |it| table.numbered(it))?.machine.clone();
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
    fault_beside(&config, &table, &line).filter(|_| table.at(&line.address).is_none())
}

fn fault_beside(config: &Config, table: &Table, line: &Machine) -> Option<String> {
    if let Err(error) = line.address.host.parse::<Host>() {
        return Some(error.to_string());
    }
    if line.address.port == 0 || config.peer_url(&line.address).is_everywhere() {
        return Some("other machines cannot call this address".to_owned());
    }
    let others = table.entries.iter().map(|it| &it.machine);
    let is_local = |it: &&Machine| config.peer_url(&it.address).is_loopback();
    if table.numbered(line.number).is_none()
        && !is_local(&line)
        && others.clone().all(|it| is_local(&it))
    {
        return Some(
            "the members have loopback addresses, which the new one cannot call; change them \
             first, such as with `etcdctl member update`"
                .to_owned(),
        );
    }
    let beside = others.filter(|it| {
        it.number != line.number && it.address.host.eq_ignore_ascii_case(&line.address.host)
    });
    config.fault_with(&beside.chain([line]).cloned().collect::<Vec<_>>())
}

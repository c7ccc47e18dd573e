//! The HTTP side of a call that changes the machines, such as adding a member: its JSON, one
//! attempt to send it to the leader, and the checks that need the configuration.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_config::{Config, MachineConfig};
use paxosd_core::gossip::Host;
use paxosd_core::paxos::coordinator::{CallOutcome, ForwardedCall};
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::types::NodeId;
use paxosd_core::types::machines::{Machine, MemberId, Table};
use paxosd_http::{Address, ClientError};
use paxosd_storage::member_table::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Shared;

/// The path at which a proposer accepts a [`CallRequest`].
pub const PATH: &str = "/members/machines";

/// How much longer than the call itself an HTTP request to the leader may take. The coordinator
/// stops waiting earlier.
const HTTP_TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The body of a request to [`PATH`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "CallRequestJson", into = "CallRequestJson")]
pub struct CallRequest {
    /// The change, or the request to read the table.
    pub call: MemberCall,
    /// Whether an earlier leader may already have proposed the change. `Some` only if a node
    /// forwards the call to the leader.
    pub has_begun: Option<bool>,
}

/// A [`CallRequest`] in a form that released binaries understand.
///
/// They do not know [`MemberCall::RemoveAll`]. So it is sent as the removal of its first machine,
/// and a field that they ignore has the other machines. The sender sees in the response which
/// machines are left.
#[derive(Serialize, Deserialize)]
struct CallRequestJson {
    call: MemberCall,
    has_begun: Option<bool>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    also_removes: Vec<MemberId>,
}

/// The response to a [`CallRequest`]. [`CallOutcome`] explains its fields.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallResponse {
    /// The resulting epoch, or why the call was refused.
    pub result: Result<Option<TableEpoch>, CallRefusal>,
    /// Whether the change may already have been proposed.
    pub has_begun: bool,
}

impl From<CallRequest> for CallRequestJson {
    fn from(CallRequest { call, has_begun }: CallRequest) -> Self {
        if let MemberCall::RemoveAll(ids) = &call
            && let Some((first, others)) = ids.split_first()
        {
            return Self {
                call: MemberCall::Remove(*first),
                has_begun,
                also_removes: others.to_vec(),
            };
        }
        Self { call, has_begun, also_removes: Vec::new() }
    }
}

impl From<CallRequestJson> for CallRequest {
    fn from(CallRequestJson { call, has_begun, also_removes }: CallRequestJson) -> Self {
        if let MemberCall::Remove(first) = call
            && !also_removes.is_empty()
        {
            let ids = [first].into_iter().chain(also_removes).collect();
            return Self { call: MemberCall::RemoveAll(ids), has_begun };
        }
        Self { call, has_begun }
    }
}

impl CallResponse {
    /// Returns whether the outcome is unknown: the result is an error, but the membership change
    /// may have happened, or may still happen.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self.result, Err(refusal) if refusal.leaves_outcome_open(self.has_begun))
    }
}

impl From<CallOutcome> for CallResponse {
    fn from(CallOutcome { result, has_begun }: CallOutcome) -> Self {
        Self { result: result.map(|epoch| epoch.and_then(TableEpoch::new)), has_begun }
    }
}

/// Lets the coordinator of this node's machine send `call` to the leader. Returns when a leader has
/// decided the call, or `timeout` has passed.
pub async fn ask_leader(shared: &Shared, call: MemberCall, timeout: Duration) -> CallResponse {
    let machine = shared.config().machine_of(&shared.me.name).and_then(MachineConfig::line);
    let proposer =
        machine.and_then(|machine| shared.neighbours.proposer(machine.proposer().node()));
    let Some(proposer) = proposer else { return CallOutcome::undecided(false).into() };
    // If this node stops meanwhile, the leader may have received the call.
    proposer.forward_call(call, timeout).await.unwrap_or(CallOutcome::undecided(true)).into()
}

/// Sends a call to `leader` once, and passes the epoch in the response to the local member table.
/// If this fails but the leader may have received the call, the outcome has `has_begun` set.
pub(crate) async fn send_to_leader(
    shared: &Shared,
    leader: NodeId,
    ForwardedCall { call, has_begun, timeout }: ForwardedCall,
) -> CallOutcome {
    let Some(to) = shared.config().node(leader).map(|node| Address::new(&node.host, node.api_port))
    else {
        return CallOutcome::undecided(false);
    };
    let path = format!("{PATH}?timeout_ms={}", timeout.as_millis().max(1));
    let body = json!(CallRequest { call, has_begun: Some(has_begun) }).to_string();
    let reply = shared.http.post_json(&to, &path, body.into(), timeout + HTTP_TIMEOUT_MARGIN).await;
    let reply = match reply {
        Ok(reply) => reply,
        Err(error) => return CallOutcome::undecided(!matches!(error, ClientError::NotSent { .. })),
    };
    if reply.status == StatusCode::NOT_FOUND {
        return CallOutcome { result: Err(CallRefusal::Format), has_begun: false };
    }
    let Ok(CallResponse { result, has_begun }) = serde_json::from_slice(&reply.body) else {
        return CallOutcome::undecided(!reply.status.is_client_error());
    };
    let result = result.map(|epoch| epoch.map(|epoch| epoch.epoch().clone()));
    if let Ok(Some(epoch)) = &result {
        shared.take_table(epoch);
    }
    CallOutcome { result, has_begun }
}

/// Returns the fingerprint of the secret key with which the nodes authenticate each other, if the
/// membership request `call` may expose that key outside the cluster.
///
/// A removed machine keeps its copy of the key. Also, until authentication is enabled, any caller
/// can add a machine or change a machine's address, and so obtain the key.
pub(crate) fn exposed_key_fingerprint(shared: &Shared, call: &MemberCall) -> Option<u32> {
    let guard = shared.access.guard();
    let is_exposed = match call {
        MemberCall::Remove(_) | MemberCall::RemoveAll(_) => true,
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
        | MemberCall::RemoveAll(_)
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

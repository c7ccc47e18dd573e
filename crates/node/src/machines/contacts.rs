//! Carries out the coordinator's contacts: short HTTP calls to another machine that need no link.

use paxosd_core::paxos::coordinator::{Contact, ContactPurpose};
use paxosd_core::types::machines::Machine;
use paxosd_core::types::{Epoch, Role};
use paxosd_http::ClusterId;
use paxosd_storage::member_table::TableEpoch;
use serde_json::{Value, json};

use super::{EPOCH_PATH, PEER_RESPONSE_TIMEOUT, client_without_node_key, dialled, epochs};
use crate::Shared;
use crate::proofs::tickets;

/// Makes the call that `contact` describes, and returns whether the machine has responded.
pub(crate) async fn carry_out(shared: &Shared, contact: &Contact) -> bool {
    let Contact { purpose, machine, epoch } = contact;
    let response = match (purpose, epoch) {
        (ContactPurpose::SendEpoch, Some(epoch)) => send_epoch(shared, epoch, machine).await,
        (ContactPurpose::ProbeAddress, Some(epoch)) => {
            probe_new_address(shared, epoch, machine).await
        }
        (ContactPurpose::SendEpoch | ContactPurpose::ProbeAddress, None) => None,
        (ContactPurpose::ExchangeEpochs, _) => epochs::exchange_epoch_with(shared, machine).await,
    };
    response.is_some()
}

/// Sends `epoch` to `machine`. Returns `None` unless the machine has responded.
async fn send_epoch(shared: &Shared, epoch: &Epoch, machine: &Machine) -> Option<()> {
    // Do not identify this node in the request. The receiver's table of machines is outdated, and
    // it would refuse a node that it does not know.
    let path = format!("/learner{EPOCH_PATH}");
    let body = json!({ "epoch": TableEpoch::new(epoch.clone())? }).to_string();
    let to = dialled(&machine.address);
    let send = async |bearer| {
        let client = client_without_node_key(shared).showing(bearer);
        let reply = client.post_json(&to, &path, body.clone().into(), PEER_RESPONSE_TIMEOUT).await;
        reply.ok().map(|reply| reply.status)
    };
    // If the receiver reaches no machine that can vouch for this one, only its ticket helps. An
    // outdated ticket is refused, so the address proof comes second.
    if let Some(ticket) = tickets::prover_for(shared, machine.number)
        && send(shared.access.bearer().proving(ticket)).await.is_some_and(|it| it.is_success())
    {
        return Some(());
    }
    let status = send(shared.neighbours.verifier.bearer_of(shared.me.id, &shared.access)).await?;
    (!status.is_server_error()).then_some(())
}

/// Checks whether `machine`, whose address is being changed, responds at the new address. If so,
/// records that in this machine's copy of the table of machines.
async fn probe_new_address(shared: &Shared, epoch: &Epoch, machine: &Machine) -> Option<()> {
    let cluster = ClusterId::new(&epoch.cluster);
    cluster.set_epoch(epoch.id().founded);
    let client = client_without_node_key(shared).within(cluster);
    let reply = client
        .get(&dialled(&machine.address), "/proposer/health", PEER_RESPONSE_TIMEOUT)
        .await
        .ok()?;
    let health: Value = serde_json::from_slice(&reply.body).ok()?;
    if *health.get("name")? == format!("{}{}", Role::Proposer, machine.number) {
        shared.change_existing_member_table(|member_table| member_table.on_arrived(machine));
    }
    Some(())
}

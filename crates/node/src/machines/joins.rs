//! Admits a new machine that knows only its own address and some peers.
//!
//! The machine has no credentials yet, so it puts a random secret into its request. A member then
//! calls back the address that the table of machines lists for the new machine, and checks that the
//! process there knows the secret.
//!
//! ```text
//!  new machine                          any member                      leader
//!    POST /members/join, a secret  ───►  finds the entry
//!    ◄─── GET at the entry's address     expects the secret's hash
//!                                        ───────────────────────────►  confirms the entry
//!    ◄─── POST there: secret and key     only once, and only without a CA
//!                                        ───────────────────────────►  seals "has started"
//!    ◄─── the epoch
//! ```

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_core::paxos::machines::{MemberCall, gets_key};
use paxosd_core::types::machines::{Entry, PeerAddress, Table};
use paxosd_http::access::hash;
use paxosd_storage::member_table::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::spawn_blocking;

use super::calls::ask_leader;
use super::{PEER_RESPONSE_TIMEOUT, client_without_node_key, dialled};
use crate::Shared;
use crate::access::NamedFile;
use crate::audit::Origin;

/// The path at which a proposer accepts a [`JoinRequest`].
pub const PATH: &str = "/members/join";

/// The path at which a joining machine can be called back. There it serves the hash of its secret
/// ([`proof`]), and accepts a [`KeyDelivery`].
pub const CHECK_PATH: &str = "/peer/joining";

/// The timeout for each of the two requests that a join sends to the leader: to read the table of
/// machines, and to record the start.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum length of a member name in etcd's API. It is limited because every epoch contains
/// all names.
pub const NAME_BYTES_MAX: usize = 255;

/// A machine's request to join the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The address at which the members can reach the machine.
    pub address: PeerAddress,
    /// The machine's number, if its configuration file or its data determine one.
    pub number: Option<u64>,
    /// The machine's member name in etcd's API.
    pub name: Option<String>,
    /// A random secret. The member calls the joining machine back, and recognizes this process by
    /// the secret.
    pub secret: String,
}

/// The response to a [`JoinRequest`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "verdict", content = "detail")]
pub enum JoinResponse {
    /// The machine is admitted. The fields are the current epoch, and the machine's number in that
    /// epoch's table of machines.
    Welcome(TableEpoch, u64),
    /// The responding member knows no table of machines. The string is the name of its cluster.
    NoTable(String),
    /// The cluster's table of machines has no entry for the joining machine.
    NotAdded,
    /// The join has failed for this reason, but may succeed later.
    NotNow(String),
}

/// The body with which a member sends the nodes' keys to a joining machine.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct KeyDelivery {
    /// The secret of the [`JoinRequest`].
    pub secret: String,
    /// The contents of the file with the secret keys by which the nodes authenticate each other.
    pub keys: String,
}

impl JoinRequest {
    /// Finds the joining machine in `table`: by its number if the request has one, or else by its
    /// address.
    fn entry_in<'t>(&self, table: &'t Table) -> Option<&'t Entry> {
        self.number.map_or_else(|| table.at(&self.address), |number| table.numbered(number))
    }
}

/// Returns the hash of `secret`. A joining machine serves this hash when it is called back, to
/// prove that it knows the secret without revealing it.
#[must_use]
pub fn proof(secret: &str) -> String {
    STANDARD.encode(hash(secret.as_bytes()))
}

/// Handles the join request of a machine that is not authenticated yet.
pub async fn answer(shared: &Shared, request: &JoinRequest) -> JoinResponse {
    let Some(member_table) = shared.member_table() else {
        return JoinResponse::NoTable(shared.config().cluster.name.clone());
    };
    let Some(entry) = request.entry_in(member_table.table()) else { return JoinResponse::NotAdded };
    verify_and_admit(shared, request, entry).await.unwrap_or_else(JoinResponse::NotNow)
}

/// Verifies by a callback that the requester listens at the address of `entry`, and then admits it.
/// The error says why the machine must try again.
async fn verify_and_admit(
    shared: &Shared,
    request: &JoinRequest,
    entry: &Entry,
) -> Result<JoinResponse, String> {
    let to = dialled(&entry.machine.address);
    let callback =
        client_without_node_key(shared).get(&to, CHECK_PATH, PEER_RESPONSE_TIMEOUT).await;
    let callback =
        callback.map_err(|error| format!("it cannot call this machine back: {error}"))?;
    if serde_json::from_slice(&callback.body).ok() != Some(proof(&request.secret)) {
        return Err(format!("another process answers at {to}"));
    }
    // A machine that has run before, and that states its machine number, is admitted without asking
    // the leader. That is safe because machine numbers are never reused. It is necessary because
    // there may be no quorum without this machine.
    if let Some(member_table) =
        shared.member_table().filter(|_| request.number.is_some() && entry.has_started)
    {
        return Ok(JoinResponse::Welcome(TableEpoch::of(&member_table), entry.machine.number));
    }
    // Confirm the entry with the leader. This node's table of machines may be stale, and may still
    // list a removed machine at this address.
    let mut epoch = call_leader(shared, MemberCall::Read).await?;
    if request.entry_in(epoch.table()) != Some(entry) {
        return Err("the members have just changed".to_owned());
    }
    if gets_key(entry) {
        send_node_key_if_needed(shared, entry, &request.secret).await?;
        epoch = call_leader(shared, MemberCall::Start(entry.id, request.name.clone())).await?;
    }
    Ok(JoinResponse::Welcome(epoch, entry.machine.number))
}

/// Runs the membership request `call` at the leader, and returns the resulting epoch, which has the
/// table of machines.
async fn call_leader(shared: &Shared, call: MemberCall) -> Result<TableEpoch, String> {
    let epoch =
        ask_leader(shared, call, CALL_TIMEOUT).await.result.map_err(|error| error.to_string())?;
    epoch.ok_or_else(|| "the leader has no table of machines".to_owned())
}

/// Sends the new machine the secret key with which the nodes authenticate each other.
///
/// This is needed only if the cluster was started with etcd's flags and has no TLS. A member that
/// was added with etcd's tools has no token, so without TLS it has no credentials at all.
async fn send_node_key_if_needed(
    shared: &Shared,
    entry: &Entry,
    secret: &str,
) -> Result<(), String> {
    let config = shared.config();
    let is_needed = config.is_from_flags() && config.tls.ca_file.is_empty();
    let Some(file) = NamedFile::node_keys(&config).filter(|_| is_needed) else { return Ok(()) };
    let keys = spawn_blocking(move || file.text()).await.map_err(|error| error.to_string())??;
    let to = dialled(&entry.machine.address);
    let body = json!(KeyDelivery { secret: secret.to_owned(), keys });
    let detail = format!("send the key of the nodes to member {} at {to}", entry.id);
    let mut line = Origin::current().map(|origin| origin.line("administer", Some(detail)));
    let reply = client_without_node_key(shared)
        .post_json(&to, CHECK_PATH, body.to_string().into(), CALL_TIMEOUT)
        .await;
    if !reply.map_err(|error| error.to_string())?.status.is_success() {
        return Err("this machine cannot store the key".to_owned());
    }
    if let Some(line) = &mut line {
        line.outcome = "done";
    }
    Ok(())
}

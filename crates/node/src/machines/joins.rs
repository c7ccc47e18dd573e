//! Lets a machine in that knows only its address and some peers.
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
use paxosd_storage::roster::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::spawn_blocking;

use super::calls::ask_leader;
use super::{TIMEOUT, dialled, keyless_client};
use crate::Shared;
use crate::access::NamedFile;
use crate::audit::Origin;

/// Where a proposer takes a [`JoinRequest`].
pub const PATH: &str = "/members/join";

/// Where the new machine shows its [`proof`], and takes a [`KeyDelivery`].
pub const CHECK_PATH: &str = "/peer/joining";

/// How long each of the two calls at the leader may take.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest name in etcd's API. Each epoch has all names.
pub const NAME_BYTES_MAX: usize = 255;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    pub address: PeerAddress,
    /// Its number, if its file or its data allow no other.
    pub number: Option<u64>,
    /// Its name in etcd's API.
    pub name: Option<String>,
    /// A random text.
    pub secret: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "verdict", content = "detail")]
pub enum JoinResponse {
    /// The table of this epoch has the machine, with this number.
    Welcome(TableEpoch, u64),
    /// The member of the cluster with this name knows no table.
    NoTable(String),
    /// Its table has no such machine.
    NotAdded,
    /// It may work later.
    NotNow(String),
}

#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct KeyDelivery {
    pub secret: String,
    /// The text of the file with the nodes' keys.
    pub keys: String,
}

impl JoinRequest {
    fn entry_in<'t>(&self, table: &'t Table) -> Option<&'t Entry> {
        self.number.map_or_else(|| table.at(&self.address), |number| table.numbered(number))
    }
}

/// Shows that the listener knows `secret`, and does not give it away.
#[must_use]
pub fn proof(secret: &str) -> String {
    STANDARD.encode(hash(secret.as_bytes()))
}

/// Answers a machine that has proved nothing yet.
pub async fn answer(shared: &Shared, request: &JoinRequest) -> JoinResponse {
    let Some(roster) = shared.roster() else {
        return JoinResponse::NoTable(shared.config().cluster.name.clone());
    };
    let Some(entry) = request.entry_in(roster.table()) else { return JoinResponse::NotAdded };
    welcome(shared, request, entry).await.unwrap_or_else(JoinResponse::NotNow)
}

async fn welcome(
    shared: &Shared,
    request: &JoinRequest,
    entry: &Entry,
) -> Result<JoinResponse, String> {
    let to = dialled(&entry.machine.address);
    let shown = keyless_client(shared).get(&to, CHECK_PATH, TIMEOUT).await;
    let shown = shown.map_err(|error| format!("it cannot call this machine back: {error}"))?;
    if serde_json::from_slice(&shown.body).ok() != Some(proof(&request.secret)) {
        return Err(format!("another process answers at {to}"));
    }
    // A number is never ambiguous, and the quorum may need this very machine.
    if let Some(roster) = shared.roster().filter(|_| request.number.is_some() && entry.has_started)
    {
        return Ok(JoinResponse::Welcome(TableEpoch::of(&roster), entry.machine.number));
    }
    // An older table may have a removed machine at this address.
    let mut epoch = confirmed(shared, MemberCall::Read).await?;
    if request.entry_in(epoch.table()) != Some(entry) {
        return Err("the members have just changed".to_owned());
    }
    if gets_key(entry) {
        send_key(shared, entry, &request.secret).await?;
        epoch = confirmed(shared, MemberCall::Start(entry.id, request.name.clone())).await?;
    }
    Ok(JoinResponse::Welcome(epoch, entry.machine.number))
}

async fn confirmed(shared: &Shared, call: MemberCall) -> Result<TableEpoch, String> {
    let epoch = ask_leader(shared, call, CALL_TIMEOUT).await.result.map_err(|it| it.to_string())?;
    epoch.ok_or_else(|| "the leader has no table of machines".to_owned())
}

/// etcd's tools give a new member no token. With TLS, it has its credentials already.
async fn send_key(shared: &Shared, entry: &Entry, secret: &str) -> Result<(), String> {
    let config = shared.config();
    let is_needed = config.is_from_flags() && config.tls.ca_file.is_empty();
    let Some(file) = NamedFile::node_keys(&config).filter(|_| is_needed) else { return Ok(()) };
    let keys = spawn_blocking(move || file.text()).await.map_err(|it| it.to_string())??;
    let (to, body) =
        (dialled(&entry.machine.address), json!(KeyDelivery { secret: secret.to_owned(), keys }));
    let detail = format!("send the key of the nodes to member {} at {to}", entry.id);
    let mut line = Origin::current().map(|it| it.line("administer", Some(detail)));
    let reply = keyless_client(shared)
        .post_json(&to, CHECK_PATH, body.to_string().into(), CALL_TIMEOUT)
        .await;
    if !reply.map_err(|it| it.to_string())?.status.is_success() {
        return Err("this machine cannot store the key".to_owned());
    }
    if let Some(line) = &mut line {
        line.outcome = "done";
    }
    Ok(())
}

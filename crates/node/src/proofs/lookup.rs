//! Calls a node back at its listed address, or asks other nodes to do so.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use paxosd_core::types::NodeId;
use paxosd_http::access::{Evidence, VerifiedClaim};
use paxosd_http::{Address, ClusterId, HttpClient};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use super::PATH;
use super::locations::{Location, configured_locations, listed_location};
use crate::Shared;
use crate::start::http_client;

/// How long a call back may take.
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the listed address may stay silent before other nodes are asked to call it.
const ASK_OTHERS_AFTER: Duration = Duration::from_millis(500);

/// The least time between two lookups of one node. It bounds the calls that unverified callers can
/// cause.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(50);

/// Like [`LOOKUP_INTERVAL`], for a node that is not listed here. Its lookup calls all other nodes.
const UNLISTED_LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// The longest response to a call back, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// When a lookup began, and its result.
pub(super) type LatestLookup = Arc<tokio::sync::Mutex<Option<(Instant, Lookup)>>>;

/// What is known about the process at a node's listed address. This is the response at [`PATH`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "found")]
pub enum Lookup {
    /// The node responds there.
    Node {
        /// The digests of the proofs that it sends to the asking node, one for each address that it
        /// knows for that node.
        digests: Vec<String>,
        /// The digest of its proof for commands, if it has one.
        command_digest: Option<String>,
    },
    /// The node responds there, but runs a version that sends no proofs.
    OldNode,
    /// The node does not respond there.
    Silent,
    /// The node has no listed address.
    Unlisted,
}

/// The fields of `/health` that identify a node of an older version.
#[derive(Deserialize)]
struct Health {
    id: u8,
    version: String,
}

impl Lookup {
    pub(super) fn confirms(&self, evidence: Evidence) -> bool {
        match (self, evidence) {
            (Self::Node { digests, .. }, Evidence::Proof(proof)) => {
                digests.contains(&proof.digest())
            }
            (Self::OldNode, Evidence::OldProcess(_)) => true,
            (Self::Node { .. } | Self::OldNode | Self::Silent | Self::Unlisted, _) => false,
        }
    }
}

/// Handles a request at [`PATH`] for the proofs that the node `of` sends to the node `called`. With
/// `relay`, calls `of` back at its listed address.
pub async fn answer(shared: &Shared, of: NodeId, called: NodeId, relay: bool) -> Lookup {
    if relay {
        let latest =
            shared.neighbours.verifier.relays.lock().entry((of, called)).or_default().clone();
        let lookup =
            async { call_back(shared, &client_without_credentials(shared), of, called).await };
        paced(&latest, LOOKUP_INTERVAL, lookup).await
    } else if shared.neighbours.has(of) {
        own_digests(shared, called)
    } else {
        Lookup::Silent
    }
}

/// Returns the result of a lookup of `node` that began after this call, and forgets the claims that
/// the result refutes. All calls that wait at the same time share one lookup.
pub(super) async fn fresh_lookup(shared: &Shared, node: NodeId) -> Lookup {
    let verifier = &shared.neighbours.verifier;
    let latest = verifier.lookups.lock().entry((node, shared.me.id)).or_default().clone();
    let location = listed_location(shared, node);
    let interval = if location.is_some() { LOOKUP_INTERVAL } else { UNLISTED_LOOKUP_INTERVAL };
    let lookup = async {
        let lookup = look_up(shared, node).await;
        // Silence refutes nothing, or a network fault would end the links that still work.
        if !matches!(lookup, Lookup::Silent) {
            verifier.proofs.forget(|VerifiedClaim { claim, verifier }| {
                claim.node == node && *verifier == shared.me.id && !lookup.confirms(claim.evidence)
            });
        }
        if let Lookup::Node { command_digest: Some(digest), .. } = &lookup
            && let Some(location) = listed_location(shared, node)
        {
            verifier.commands.remember(location.address, digest.clone());
        }
        lookup
    };
    paced(&latest, interval, lookup).await
}

/// Runs `lookup` at least `interval` after the `latest` one began. If another lookup begins while
/// this call waits, returns its result instead.
async fn paced(
    latest: &LatestLookup,
    interval: Duration,
    lookup: impl Future<Output = Lookup>,
) -> Lookup {
    let asked_at = Instant::now();
    let mut latest = latest.lock().await;
    if let Some((began_at, result)) = &*latest {
        if *began_at > asked_at {
            return result.clone();
        }
        sleep_until(*began_at + interval).await;
    }
    let began_at = Instant::now();
    let result = lookup.await;
    *latest = Some((began_at, result.clone()));
    result
}

/// Calls `node` back. If that yields nothing, asks the other listed nodes to do so.
async fn look_up(shared: &Shared, node: NodeId) -> Lookup {
    let client = client_without_credentials(shared);
    let mut calls = FuturesUnordered::new();
    calls.push(call_back(shared, &client, node, shared.me.id).map(Some).boxed());
    let mut is_silent = false;
    match tokio::time::timeout(ASK_OTHERS_AFTER, calls.next()).await {
        Ok(Some(Some(found @ (Lookup::Node { .. } | Lookup::OldNode)))) => return found,
        Ok(Some(Some(Lookup::Unlisted))) => {}
        Ok(_) | Err(_) => is_silent = true,
    }
    for other in other_processes(shared, node) {
        calls.push(ask_to_call_back(&client, other, node, shared.me.id).boxed());
    }
    let mut has_response = calls.is_empty();
    while let Some(lookup) = calls.next().await {
        match lookup {
            Some(found @ (Lookup::Node { .. } | Lookup::OldNode)) => return found,
            Some(Lookup::Silent) => is_silent = true,
            Some(Lookup::Unlisted) => has_response = true,
            None => {}
        }
    }
    if is_silent || !has_response { Lookup::Silent } else { Lookup::Unlisted }
}

/// Asks the process at the listed address of `of` for the proofs that it sends to `called`.
async fn call_back(shared: &Shared, client: &HttpClient, of: NodeId, called: NodeId) -> Lookup {
    if shared.neighbours.has(of) {
        return own_digests(shared, called);
    }
    let Some(Location { address, prefix }) = listed_location(shared, of) else {
        return Lookup::Unlisted;
    };
    let path = format!("{prefix}{PATH}?of={}&for={}", of.get(), called.get());
    let Ok(reply) = client.get(&address, &path, CALL_BACK_TIMEOUT).await else {
        return Lookup::Silent;
    };
    if reply.status != StatusCode::NOT_FOUND {
        return serde_json::from_slice(&reply.body).unwrap_or(Lookup::Silent);
    }
    // Any server may lack the route, so let the node confirm its id and its version.
    let path = format!("{prefix}/health?serializable=true");
    let reply = client.get(&address, &path, CALL_BACK_TIMEOUT).await.ok();
    let health = reply.and_then(|reply| serde_json::from_slice::<Health>(&reply.body).ok());
    let is_old = health.is_some_and(|it| it.id == of.get() && it.version.starts_with("0.5."));
    if is_old { Lookup::OldNode } else { Lookup::Silent }
}

/// Asks the node at `other` to call `of` back. Returns `None` without a usable response.
async fn ask_to_call_back(
    client: &HttpClient,
    other: Location,
    of: NodeId,
    called: NodeId,
) -> Option<Lookup> {
    let path = format!("{}{PATH}?of={}&for={}&relay=true", other.prefix, of.get(), called.get());
    let reply = client.get(&other.address, &path, CALL_BACK_TIMEOUT).await.ok()?;
    serde_json::from_slice(&reply.body).ok()
}

/// Returns the digests of the proofs that this process sends to the node `called`.
fn own_digests(shared: &Shared, called: NodeId) -> Lookup {
    let config = shared.config();
    let verifier = &shared.neighbours.verifier;
    let listed = config.node(called).or((called == shared.me.id).then_some(&shared.me));
    let listed = listed.map(|node| Address::new(&node.host, node.api_port));
    let gossiped = shared.peers.known().0.get(&called).map(|peer| peer.address.clone());
    let seeds = config.seeds.iter().filter(|seed| seed.id == called);
    let addresses: BTreeSet<Address> = seeds
        .map(|seed| Address::new(&seed.host, seed.port))
        .chain(listed)
        .chain(gossiped)
        .map(|address| shared.called_at(&address.host, address.port))
        .collect();
    Lookup::Node {
        digests: addresses.iter().map(|to| verifier.proofs.sent_to(to).digest()).collect(),
        command_digest: verifier.commands.own_digest(),
    }
}

/// Returns one listed node for each address, except for this process and for `caller`.
fn other_processes(shared: &Shared, caller: NodeId) -> Vec<Location> {
    let mut locations = configured_locations(shared);
    let mut seen: BTreeSet<_> =
        locations.get(&caller).map(|it| it.address.clone()).into_iter().collect();
    locations.retain(|id, it| !shared.neighbours.has(*id) && seen.insert(it.address.clone()));
    locations.into_values().collect()
}

/// Returns a client with new connections. An old connection may lead to a process that has lost the
/// address.
fn client_without_credentials(shared: &Shared) -> HttpClient {
    http_client(shared.config_changes(), shared.me.clone(), &shared.access)
        .reading(RESPONSE_BYTES_MAX)
        .within(ClusterId::new(&shared.config().cluster.name))
}

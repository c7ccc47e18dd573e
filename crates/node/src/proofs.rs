//! Verifies that a caller responds at the address of a listed node (ADR 0084).
//!
//! ```text
//!  caller A                        called node B                      another listed node
//!    any call, with a proof  ────►  does not know the proof
//!    ◄──── GET /peer/proof?of=A&for=B, at the address that B lists for A
//!    the proof's digest  ────────►  compares, and remembers the proof
//!                                   if B does not list or reach A:
//!                                   GET …&relay=true  ─────────────►  calls A back for B
//! ```
//!
//! Only addresses from a configuration count. An address from gossip is the caller's own word.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use hyper::header::HeaderMap;
use parking_lot::Mutex;
use paxosd_config::Config;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{NodeId, Role};
use paxosd_http::access::{Evidence, NodeClaim, Proof, Proofs, Prover, VerifiedClaim};
use paxosd_http::{Address, Bearer, ClusterId, HttpClient, Problem};
use paxosd_storage::replace_private;
use rand_chacha::rand_core::Rng as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::Shared;
use super::access::Access;
use super::last_listed::{LastListed, Location};
use super::start::{http_client, rng};

/// The path at which a node returns the digests of its proofs, or fetches those of another node.
pub const PATH: &str = "/peer/proof";

/// How long a call back may take.
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the listed address may stay silent before other nodes are asked to call it.
const ASK_OTHERS_AFTER: Duration = Duration::from_millis(500);

/// The least time between two lookups of one node. It bounds the calls that unverified callers can
/// cause.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(50);

/// Like [`LOOKUP_INTERVAL`], for a node that is not listed here. Its lookup calls all other nodes.
const UNLISTED_LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// How often the claims of old processes and of unlisted nodes are verified again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The longest response to a call back, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The state with which the nodes of a process verify their callers.
#[derive(Debug)]
pub struct Verifier {
    /// The secret of this process, and the claims that it has verified.
    pub proofs: Arc<Proofs>,
    /// The proof that commands find in [`command_proof_file`], if this process keeps that file.
    command_proof: OnceLock<Proof>,
    /// The digest of the proof for commands, for each listed address that has reported one. With
    /// it, commands on a machine still work while the member on that machine is stopped.
    command_digests: Mutex<BTreeMap<Address, String>>,
    last_listed: LastListed,
    /// The proposers whose confirmation of an edit of the file is awaited.
    pub(super) awaited: Mutex<BTreeSet<NodeId>>,
    /// The nodes in whose name a caller was refused, with the reasons. Each is logged only once.
    logged_refusals: Mutex<BTreeSet<(NodeId, String)>>,
    /// The latest lookup for each caller and called node. It is locked while a lookup runs.
    lookups: Mutex<BTreeMap<(NodeId, NodeId), LatestLookup>>,
}

/// When a lookup began, and its result.
type LatestLookup = Arc<tokio::sync::Mutex<Option<(Instant, Lookup)>>>;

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

impl Verifier {
    /// Creates the state of a process, with a new secret.
    pub(super) fn new() -> Self {
        let mut secret = [0; 32];
        rng().fill_bytes(&mut secret);
        Self {
            proofs: Arc::new(Proofs::new(secret)),
            command_proof: OnceLock::new(),
            command_digests: Mutex::default(),
            last_listed: LastListed::default(),
            awaited: Mutex::default(),
            logged_refusals: Mutex::default(),
            lookups: Mutex::default(),
        }
    }

    /// Returns what `node` presents to other nodes: the key in `access`, if any, and its proofs.
    pub(super) fn bearer_of(&self, node: NodeId, access: &Access) -> Bearer {
        access.bearer().proving(Prover::of_node(node, self.proofs.clone()))
    }
}

impl Lookup {
    fn confirms(&self, evidence: Evidence) -> bool {
        match (self, evidence) {
            (Self::Node { digests, .. }, Evidence::Proof(proof)) => {
                digests.contains(&proof.digest())
            }
            (Self::OldNode, Evidence::OldProcess(_)) => true,
            (Self::Node { .. } | Self::OldNode | Self::Silent | Self::Unlisted, _) => false,
        }
    }
}

/// Returns the file in which a member with etcd's flags stores a proof for the commands on its
/// machine. Returns `None` if commands need no proof with `config`.
#[must_use]
pub fn command_proof_file(config: &Config) -> Option<PathBuf> {
    let key_file = Path::new(&config.api.node_key_file);
    config.has_derived_node_key().then(|| key_file.with_file_name("member.proof"))
}

/// Checks that the request with these `headers` comes from a process at a listed address.
///
/// # Errors
/// 403 if it does not. 503 if that address does not respond.
pub async fn check(shared: &Arc<Shared>, headers: &HeaderMap) -> Result<(), Problem> {
    if shared.neighbours.verifier.proofs.accepts(headers) {
        return Ok(());
    }
    let Some(claim) = NodeClaim::read(headers) else { return Err(no_claim_error(shared)) };
    if is_from_command(shared, claim) {
        return Ok(());
    }
    // In its own task, the check also ends if the caller gives up. Its next call then passes.
    let node = shared.clone();
    let verified = async move { verify(&node, claim).await };
    let verified = shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(verified));
    verified.await.ok().flatten().unwrap_or_else(|| Err(silent_error(shared, claim.node)))
}

/// Handles a request at [`PATH`] for the proofs that the node `of` sends to the node `called`. With
/// `relay`, calls `of` back at its listed address.
pub async fn answer(shared: &Shared, of: NodeId, called: NodeId, relay: bool) -> Lookup {
    if relay {
        call_back(shared, &client_without_credentials(shared), of, called).await
    } else if shared.neighbours.has(of) {
        own_digests(shared, called)
    } else {
        Lookup::Silent
    }
}

/// Starts the task that follows the listed addresses, and verifies doubtful claims again.
pub(super) fn start(shared: &Arc<Shared>) {
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("verifier of nodes");
        node.stop.run_until_cancelled(recheck_claims(&node)).await;
    });
}

/// Loads what the node has stored for the verification of callers. Blocks.
pub(super) fn load(shared: &Shared) {
    shared.neighbours.verifier.last_listed.load(shared);
    load_command_proof(shared);
}

/// Loads the proof for the commands on this machine, if they need one, and creates it if it is
/// missing. It outlasts restarts, because an archiver that has read it may run for longer. Blocks.
fn load_command_proof(shared: &Shared) {
    let file = command_proof_file(&shared.config());
    let Some(file) = file.filter(|_| shared.me.role == Role::Client) else { return };
    let stored = NodeClaim::parse(&fs::read_to_string(&file).unwrap_or_default());
    let stored = stored.filter(|claim| claim.node == shared.me.id).map(|claim| claim.evidence);
    shared.neighbours.verifier.command_proof.get_or_init(|| {
        if let Some(Evidence::Proof(proof)) = stored {
            return proof;
        }
        let mut random = [0; 16];
        rng().fill_bytes(&mut random);
        let proof = Proof(u128::from_le_bytes(random));
        let text = format!("{}\n", proof.header_text(shared.me.id));
        // A full disk must not keep the member from starting.
        if let Err(error) = replace_private(&file, text.as_bytes()) {
            warn!(%error, "cannot store {}, which commands need", file.display());
        }
        proof
    });
}

/// Returns whether `claim` has the proof for commands that its node has last reported.
fn is_from_command(shared: &Shared, claim: NodeClaim) -> bool {
    let Evidence::Proof(proof) = claim.evidence else { return false };
    let Some(location) = listed_location(shared, claim.node) else { return false };
    let digests = shared.neighbours.verifier.command_digests.lock();
    digests.get(&location.address) == Some(&proof.digest())
}

/// Verifies `claim`, and remembers it if it is true.
async fn verify(shared: &Shared, claim: NodeClaim) -> Result<(), Problem> {
    let lookup = fresh_lookup(shared, claim.node).await;
    if lookup.confirms(claim.evidence) {
        shared.neighbours.verifier.proofs.insert(VerifiedClaim { claim, verifier: shared.me.id });
        return Ok(());
    }
    if is_from_command(shared, claim) {
        return Ok(());
    }
    let name = shared.name_of(claim.node);
    let why = match lookup {
        Lookup::Silent => {
            if listed_location(shared, claim.node).is_none() {
                log_first_refusal(shared, claim.node, &silence_text(shared, claim.node));
            }
            return Err(silent_error(shared, claim.node));
        }
        Lookup::Unlisted if shared.config().has_derived_node_key() => {
            format!("{name} is not a member")
        }
        Lookup::Unlisted => format!(
            "no configuration lists {name}; add it to the file of the other nodes, or give all \
             nodes the same api.node_key_file"
        ),
        Lookup::Node { .. } | Lookup::OldNode => {
            format!("another process responds at the listed address of {name}")
        }
    };
    log_first_refusal(shared, claim.node, &why);
    Err(Problem::forbidden("Not allowed").detail(why))
}

fn log_first_refusal(shared: &Shared, node: NodeId, why: &str) {
    if shared.neighbours.verifier.logged_refusals.lock().insert((node, why.to_owned())) {
        let text = format!("refused a process that calls as a node: {why}");
        warn!("{text}");
        shared.ring.note("gossip-refused", Some(node), text);
    }
}

/// Returns the result of a lookup of `node` that began after this call, and forgets the claims that
/// the result refutes. All calls that wait at the same time share one lookup.
async fn fresh_lookup(shared: &Shared, node: NodeId) -> Lookup {
    let asked_at = Instant::now();
    let verifier = &shared.neighbours.verifier;
    let latest = verifier.lookups.lock().entry((node, shared.me.id)).or_default().clone();
    let mut latest = latest.lock().await;
    let location = listed_location(shared, node);
    if let Some((began_at, lookup)) = &*latest {
        if *began_at > asked_at {
            return lookup.clone();
        }
        let interval = if location.is_some() { LOOKUP_INTERVAL } else { UNLISTED_LOOKUP_INTERVAL };
        sleep_until(*began_at + interval).await;
    }
    let began_at = Instant::now();
    let lookup = look_up(shared, node).await;
    // Silence refutes nothing, or a network fault would end the links that still work.
    if !matches!(lookup, Lookup::Silent) {
        verifier.proofs.forget(|VerifiedClaim { claim, verifier }| {
            claim.node == node && *verifier == shared.me.id && !lookup.confirms(claim.evidence)
        });
    }
    if let (Some(location), Lookup::Node { command_digest: Some(digest), .. }) = (location, &lookup)
    {
        verifier.command_digests.lock().insert(location.address, digest.clone());
    }
    *latest = Some((began_at, lookup.clone()));
    lookup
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
        command_digest: verifier.command_proof.get().map(|proof| proof.digest()),
    }
}

/// Returns the nodes that the configuration lists, including its seeds.
fn configured_locations(shared: &Shared) -> BTreeMap<NodeId, Location> {
    let config = shared.config();
    let seeds = config.seeds.iter().map(|seed| (seed.id, &seed.host, seed.port));
    let nodes = config.nodes.iter().map(|node| (node.id, &node.host, node.api_port));
    let locate = |(id, host, port): (NodeId, &String, u16)| {
        let entrance = config.peer_entrance(&shared.me.host, host, port);
        let (port, prefix) = entrance.map_or((port, ""), |it| (it.port, it.prefix));
        (id, Location { address: Address::new(host, port), prefix: prefix.to_owned() })
    };
    seeds.chain(nodes).map(locate).collect()
}

/// Returns where `node` is listed. A member of the epoch keeps its last listed address, because the
/// change that removes it may need its vote. So does a proposer that has yet to confirm the edit
/// that removes it.
fn listed_location(shared: &Shared, node: NodeId) -> Option<Location> {
    if let Some(location) = configured_locations(shared).remove(&node) {
        return Some(location);
    }
    let epoch = shared.epoch.borrow().clone()?;
    let last_listed = shared.neighbours.verifier.last_listed.lock();
    let location = last_listed.get(&node)?;
    let acceptors = epoch.acceptors.keys().map(|acceptor| acceptor.node());
    let members = acceptors.chain(epoch.learners.iter().map(|learner| learner.node()));
    let is_member = members
        .filter_map(|member| last_listed.get(&member))
        .any(|member| member.address == location.address);
    let is_awaited = || shared.neighbours.verifier.awaited.lock().contains(&node);
    (is_member || is_awaited()).then(|| location.clone())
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

/// Records the listed addresses, and verifies the claims of old processes and unlisted nodes again.
/// Sleeps while there are no such claims.
///
/// The proof of a client node that was deleted from `nodes:` stays valid until its process ends,
/// because callers may be sent there until it has been stopped.
async fn recheck_claims(shared: &Shared) -> Option<()> {
    let verifier = &shared.neighbours.verifier;
    let mut configs = shared.config_changes();
    let mut claims = verifier.proofs.verified();
    let mut pause = None;
    let mut has_new_config = true;
    let mut clients = BTreeSet::new();
    loop {
        let listed = configured_locations(shared);
        let is_listed = |address: &Address| listed.values().any(|it| it.address == *address);
        verifier.command_digests.lock().retain(|address, _| is_listed(address));
        verifier.last_listed.lock().extend(listed.clone());
        if std::mem::take(&mut has_new_config) {
            verifier.last_listed.store(shared).await;
            let config = shared.config();
            let single = config.with_role(Role::Client).filter(|_| config.machines.is_empty());
            clients.extend(single.map(|client| client.id));
        }
        let is_doubtful = |VerifiedClaim { claim, verifier }: &&VerifiedClaim| {
            let is_old = matches!(claim.evidence, Evidence::OldProcess(_));
            let is_known = listed.contains_key(&claim.node)
                || clients.contains(&claim.node)
                || shared.neighbours.has(claim.node);
            *verifier == shared.me.id && (is_old || !is_known)
        };
        let doubtful: BTreeSet<NodeId> = claims
            .borrow_and_update()
            .values()
            .filter(is_doubtful)
            .map(|it| it.claim.node)
            .collect();
        let timer = pause.get_or_insert_with(|| Box::pin(sleep(RECHECK_INTERVAL)));
        tokio::select! {
            changed = configs.changed() => {
                changed.ok()?;
                has_new_config = true;
            }
            changed = claims.changed() => changed.ok()?,
            () = timer, if !doubtful.is_empty() => {
                let lookups = doubtful.iter().map(|node| fresh_lookup(shared, *node));
                lookups.collect::<FuturesUnordered<_>>().count().await;
                pause = None;
            }
        }
        if doubtful.is_empty() {
            pause = None;
        }
    }
}

fn no_claim_error(shared: &Shared) -> Problem {
    let problem = Problem::forbidden("Not allowed");
    if shared.config().has_derived_node_key() {
        return problem
            .detail("the key of the nodes is not enough at the peer port")
            .hint("also send the content of a member's file member.proof as Paxos-Proof");
    }
    problem.detail("only nodes make this call, and the caller is not known as a node")
}

/// Explains why a caller in the name of `node` can be neither verified nor refuted.
fn silence_text(shared: &Shared, node: NodeId) -> String {
    let name = shared.name_of(node);
    if listed_location(shared, node).is_some() {
        return format!("no node reaches {name} at a listed address");
    }
    format!(
        "{} does not list {name}, and reaches no node that does; if the members have changed, \
         restart it with the current file, or with the current --initial-cluster and \
         --initial-cluster-state existing",
        shared.me.name
    )
}

fn silent_error(shared: &Shared, node: NodeId) -> Problem {
    Problem::unavailable("The calling node is not verified", Duration::from_secs(1))
        .detail(silence_text(shared, node))
        .outcome(Outcome::NotApplied)
}

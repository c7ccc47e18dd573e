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
//!
//! - `lookup` makes the calls back, to the addresses in `locations`.
//! - `commands` lets commands on a node's machine pass as that node.
//! - `tickets` lets a machine recognize members that have joined while it was down.
//! - `refusals` explains why a caller was refused.
//! - `departed` reports the credentials that a removed node may still have.

mod commands;
mod departed;
mod locations;
mod lookup;
mod refusals;
pub mod tickets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::header::HeaderMap;
use parking_lot::Mutex;
use paxosd_core::types::{NodeId, Role};
use paxosd_http::access::{Evidence, NodeClaim, Proof, Proofs, Prover, VerifiedClaim};
use paxosd_http::{Bearer, Problem};
use rand_chacha::rand_core::Rng as _;
use tokio::time::sleep;

use self::commands::CommandProofs;
pub use self::commands::command_proof_file;
pub(super) use self::commands::load_command_proof;
pub use self::departed::exposed_credentials;
use self::locations::{LastListed, configured_locations};
use self::lookup::{LatestLookup, fresh_lookup};
pub use self::lookup::{Lookup, answer};
pub use self::refusals::Refusals;
use self::tickets::TicketBooks;
use super::Shared;
use super::access::Access;
use super::start::rng;

/// The path at which a node returns the digests of its proofs, or fetches those of another node.
pub const PATH: &str = "/peer/proof";

/// How often the claims of old processes and of unlisted nodes are verified again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state with which the nodes of a process verify their callers.
#[derive(Debug)]
pub struct Verifier {
    /// The secret of this process, and the claims that it has verified.
    pub proofs: Arc<Proofs>,
    commands: CommandProofs,
    tickets: TicketBooks,
    last_listed: LastListed,
    /// The proposers whose confirmation of an edit of the file is awaited.
    pub(super) awaited: Mutex<BTreeSet<NodeId>>,
    /// The nodes in whose name a caller was refused.
    pub refusals: Refusals,
    /// The latest lookup for each caller and called node. It is locked while a lookup runs.
    lookups: Mutex<BTreeMap<(NodeId, NodeId), LatestLookup>>,
    /// The same for the calls back that this process makes on behalf of other nodes.
    relays: Mutex<BTreeMap<(NodeId, NodeId), LatestLookup>>,
}

impl Verifier {
    /// Creates the state of a process, with a new secret.
    pub(super) fn new() -> Self {
        let mut secret = [0; 32];
        rng().fill_bytes(&mut secret);
        Self {
            proofs: Arc::new(Proofs::new(secret)),
            commands: CommandProofs::default(),
            tickets: TicketBooks::default(),
            last_listed: LastListed::default(),
            awaited: Mutex::default(),
            refusals: Refusals::default(),
            lookups: Mutex::default(),
            relays: Mutex::default(),
        }
    }

    /// Returns what `node` presents to other nodes: the key in `access`, if any, and its proofs.
    pub(super) fn bearer_of(&self, node: NodeId, access: &Access) -> Bearer {
        access.bearer().proving(Prover::of_node(node, self.proofs.clone()))
    }
}

/// Checks that the request with these `headers` comes from a process at a listed address.
///
/// # Errors
/// 403 if it does not. 503 if that address does not respond.
pub async fn check(shared: &Arc<Shared>, headers: &HeaderMap) -> Result<(), Problem> {
    let claim = NodeClaim::read(headers).ok_or_else(|| refusals::no_claim_error(shared))?;
    if is_verified(shared, claim) {
        return Ok(());
    }
    // In its own task, the check also ends if the caller gives up. Its next call then passes.
    let node = shared.clone();
    let verified = async move { verify(&node, claim).await };
    let verified = shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(verified));
    verified.await.ok().flatten().unwrap_or_else(|| Err(refusals::silent_error(shared, claim.node)))
}

/// Returns whether `claim` is known to be true, without calling anybody back.
pub fn is_verified(shared: &Shared, claim: NodeClaim) -> bool {
    let verifier = &shared.neighbours.verifier;
    verifier.proofs.has_verified(claim)
        || commands::is_from_command(shared, claim)
        || verifier.tickets.accept(claim)
}

/// Completes when `claim` is no longer known to be true.
pub async fn until_refuted(shared: &Shared, claim: NodeClaim) {
    let mut claims = shared.neighbours.verifier.proofs.verified();
    let mut configs = shared.config_changes();
    while is_verified(shared, claim) {
        tokio::select! {
            Ok(()) = claims.changed() => {}
            Ok(()) = configs.changed() => {}
            else => return,
        }
    }
}

/// Starts the task that follows the listed addresses, and verifies doubtful claims again.
pub(super) fn start(shared: &Arc<Shared>) {
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("verifier of nodes");
        node.stop.run_until_cancelled(recheck_claims(&node)).await;
    });
    tickets::start(shared);
}

/// Loads what the node has stored for the verification of callers. Blocks.
pub(super) fn load(shared: &Shared) {
    shared.neighbours.verifier.last_listed.load(shared);
    tickets::load(shared);
}

/// Verifies `claim`, and remembers it if it is true.
async fn verify(shared: &Shared, claim: NodeClaim) -> Result<(), Problem> {
    let verifier = &shared.neighbours.verifier;
    let lookup = fresh_lookup(shared, claim.node).await;
    if lookup.confirms(claim.evidence) {
        verifier.proofs.insert(VerifiedClaim { claim, verifier: shared.me.id });
        verifier.refusals.forget(claim.node);
    } else if !commands::is_from_command(shared, claim) {
        return Err(refusals::refuse(shared, claim.node, &lookup));
    }
    Ok(())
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
        verifier.commands.forget_all_but(&listed);
        verifier.last_listed.update(shared, &listed);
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

fn random_proof() -> Proof {
    let mut random = [0; 16];
    rng().fill_bytes(&mut random);
    Proof(u128::from_le_bytes(random))
}

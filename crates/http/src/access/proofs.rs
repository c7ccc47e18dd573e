//! Address proofs, with which a process shows that it responds at a listed node's address
//! (ADR 0084).
//!
//! A process derives one proof for each address that it calls, from a secret that never leaves its
//! memory. The called node asks the caller's listed address for the digest of that proof. This
//! module makes and remembers proofs; the crate `node` makes the call back.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::RwLock;
use paxosd_core::types::NodeId;
use tokio::sync::watch;

use super::hash;
use crate::address::Address;

/// The header with the caller's node id, a dot, and its proof in hexadecimal digits.
const PROOF_HEADER: HeaderName = HeaderName::from_static("paxos-proof");

/// How many called addresses, and how many processes without a proof, are remembered.
const REMEMBERED_MAX: usize = 1024;

/// A secret number that a caller sends to one address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Proof(pub u128);

/// What a request presents to support its claim to come from a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Evidence {
    /// An address proof.
    Proof(Proof),
    /// Only the incarnation of the calling process, because version 0.5.0 sends no proof.
    OldProcess(u64),
}

/// A request's claim to come from the process that runs a certain node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeClaim {
    /// The node at whose address the caller claims to respond.
    pub node: NodeId,
    /// What the caller presents.
    pub evidence: Evidence,
}

/// A claim that has been verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedClaim {
    /// The claim.
    pub claim: NodeClaim,
    /// The node of this process that was called, and has verified the claim.
    pub verifier: NodeId,
}

/// The secret of a process, and the claims that its nodes have verified.
pub struct Proofs {
    secret: [u8; 32],
    /// The verified claims. One claim covers all nodes of the calling process, as a node key does.
    verified: watch::Sender<HashMap<Evidence, VerifiedClaim>>,
}

/// Adds an address proof to requests.
#[derive(Debug)]
pub enum Prover {
    /// A node, which sends another proof to each address.
    Node {
        /// The id of the calling node.
        node: NodeId,
        /// The proofs of its process.
        proofs: Arc<Proofs>,
        /// The header for each address that the node has called.
        headers: RwLock<BTreeMap<Address, HeaderValue>>,
    },
    /// A command, which sends the header that a node has stored for it.
    Command(HeaderValue),
}

impl Proof {
    /// Returns the hash of this proof, which may be published.
    #[must_use]
    pub fn digest(self) -> String {
        URL_SAFE_NO_PAD.encode(hash(&self.0.to_le_bytes()))
    }

    /// Returns the text of the header with which a caller presents this proof as that of `node`.
    #[must_use]
    pub fn header_text(self, node: NodeId) -> String {
        format!("{}.{:x}", node.get(), self.0)
    }
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proof")
    }
}

impl NodeClaim {
    /// Reads the claim of a request. Returns `None` if it makes none, or a malformed one.
    #[must_use]
    pub fn read(headers: &HeaderMap) -> Option<Self> {
        if let Some(header) = headers.get(PROOF_HEADER) {
            return Self::parse(header.to_str().ok()?);
        }
        let number = |name| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
        let node = NodeId::new(number("paxos-node")?).ok()?;
        Some(Self { node, evidence: Evidence::OldProcess(number("paxos-incarnation")?) })
    }

    /// Parses a text that [`Proof::header_text`] has made.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (node, proof) = text.trim().split_once('.')?;
        let proof = Proof(u128::from_str_radix(proof, 16).ok()?);
        let node = NodeId::new(node.parse().ok()?).ok()?;
        Some(Self { node, evidence: Evidence::Proof(proof) })
    }
}

impl Proofs {
    /// Creates the state of a process. `secret` must be random.
    #[must_use]
    pub fn new(secret: [u8; 32]) -> Self {
        Self { secret, verified: watch::Sender::default() }
    }

    /// Returns the proof that this process sends to `address`.
    #[must_use]
    pub fn sent_to(&self, address: &Address) -> Proof {
        let digest = hash(&[&self.secret, address.to_string().as_bytes()].concat());
        let mut half = [0; 16];
        half.copy_from_slice(&digest[..16]);
        Proof(u128::from_le_bytes(half))
    }

    /// Returns whether the request with these `headers` presents evidence that has been verified.
    #[must_use]
    pub fn accepts(&self, headers: &HeaderMap) -> bool {
        NodeClaim::read(headers).is_some_and(|claim| self.has_verified(claim))
    }

    /// Returns whether the evidence of `claim` has been verified.
    #[must_use]
    pub fn has_verified(&self, claim: NodeClaim) -> bool {
        self.verified.borrow().contains_key(&claim.evidence)
    }

    /// Remembers a claim that has been verified.
    pub fn insert(&self, verified: VerifiedClaim) {
        self.verified.send_modify(|all| {
            // Anybody can invent incarnations while an old node runs, so bound their number.
            if all.len() >= REMEMBERED_MAX {
                all.retain(|evidence, _| matches!(evidence, Evidence::Proof(_)));
            }
            all.insert(verified.claim.evidence, verified);
        });
    }

    /// Forgets the claims that `is_refuted` selects, which ends their links.
    pub fn forget(&self, is_refuted: impl Fn(&VerifiedClaim) -> bool) {
        self.verified.send_if_modified(|all| {
            let count_before = all.len();
            all.retain(|_, verified| !is_refuted(verified));
            all.len() != count_before
        });
    }

    /// Returns a receiver for the verified claims.
    #[must_use]
    pub fn verified(&self) -> watch::Receiver<HashMap<Evidence, VerifiedClaim>> {
        self.verified.subscribe()
    }
}

impl fmt::Debug for Proofs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proofs")
    }
}

impl Prover {
    /// Creates the prover of `node`, whose process has `proofs`.
    #[must_use]
    pub fn of_node(node: NodeId, proofs: Arc<Proofs>) -> Self {
        Self::Node { node, proofs, headers: RwLock::default() }
    }

    /// Creates a prover that sends the stored `text`. Returns `None` if that is not a proof.
    #[must_use]
    pub fn of_command(text: &str) -> Option<Self> {
        NodeClaim::parse(text).and(sensitive_header(text.trim())).map(Self::Command)
    }

    /// Adds the proof for the address `to` to the headers of a request.
    pub(super) fn write(&self, to: &Address, request_headers: &mut HeaderMap) {
        if let Some(header) = self.header_for(to) {
            request_headers.insert(PROOF_HEADER, header);
        }
    }

    fn header_for(&self, to: &Address) -> Option<HeaderValue> {
        let (node, proofs, headers) = match self {
            Self::Command(header) => return Some(header.clone()),
            Self::Node { node, proofs, headers } => (node, proofs, headers),
        };
        if let Some(header) = headers.read().get(to) {
            return Some(header.clone());
        }
        let header = sensitive_header(&proofs.sent_to(to).header_text(*node))?;
        let mut headers = headers.write();
        if headers.len() >= REMEMBERED_MAX {
            headers.clear();
        }
        headers.insert(to.clone(), header.clone());
        Some(header)
    }
}

fn sensitive_header(text: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::try_from(text).ok()?;
    header.set_sensitive(true);
    Some(header)
}

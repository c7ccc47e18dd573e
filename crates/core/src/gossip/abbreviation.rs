//! A short binary form of gossip messages, for the time in which nothing but heartbeats changes.
//!
//! In an idle cluster, all nodes know the same incarnations, the same metadata and the same leader.
//! That common knowledge is called the *baseline*. An abbreviated message has a hash of the
//! baseline in place of the baseline itself, and then only the version and the age of each node:
//!
//! ```text
//!   request:  0, sender id, process (8 bytes), hash (8 bytes), version and age of each node
//!   reply:    0, version and age of each node
//! ```
//!
//! Versions and ages are varints, in the order of the ids. JSON never begins with the byte 0.
//!
//! The tombstones of forgotten nodes are left out. A process loses them when it restarts and never
//! gets them again, so baselines with tombstones could differ for good. A tombstone in a digest
//! only keeps the receiver from sending the record of that node, and a receiver with the same
//! baseline has no such record.
//!
//! The receiver expands an abbreviated message into an ordinary one, so abbreviation changes
//! neither when nodes gossip nor what they learn. A receiver with news replies in full. A receiver
//! that does not know the hash refuses the request, and the sender repeats it in full at once.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use prost::encoding::{decode_varint, encode_varint};

use super::message::{Digest, DigestLine, GossipMessage, GossipReply, LeaderHint, RefusalBody};
use crate::types::Instant;
use crate::types::xxh3::xxh3_64;

/// The first byte of an abbreviated message.
const MARKER: u8 = 0;

/// A process abbreviates its requests once its baseline has not changed for this long. The nodes of
/// a busy cluster publish their progress every second, so their baselines would often differ.
const UNCHANGED_TIME_BEFORE_ABBREVIATION: Duration = Duration::from_secs(2);

/// A request in full is sent to each peer at least this often, because only such a request has the
/// sender's role and address, which the receiver compares with its configuration.
const FULL_REQUEST_INTERVAL: Duration = Duration::from_secs(60);

/// Abbreviates and expands the gossip of all nodes of one process. `Peer` identifies another
/// process.
///
/// The I/O layer offers each request and each reply that leaves the process for abbreviation, and
/// reports the outcome of each request that was not answered with an abbreviated reply.
#[derive(Debug)]
pub struct Abbreviator<Peer> {
    /// The baseline of the last message that left this process.
    current: Option<Baseline>,
    /// When `current` last changed.
    changed_at: Instant,
    /// The last baseline that had stayed unchanged for long. Peers use it until they hear of the
    /// change, and can then get the news in the reply instead of a refusal.
    previous: Option<Baseline>,
    /// The peers that read abbreviated requests and have the `current` baseline, each with the time
    /// of the reply that showed this.
    agreeing_peers: BTreeMap<Peer, Instant>,
}

/// What a message with a digest says, apart from the heartbeats.
#[derive(Debug, Clone)]
struct Baseline {
    cluster: Option<String>,
    leader: Option<LeaderHint>,
    /// Only the ids, the incarnations and the metadata versions of its known nodes count.
    digest: Digest,
    hash: u64,
}

/// The fields that requests and replies have in common.
#[derive(Debug, Clone, Copy)]
struct Summary<'m> {
    cluster: Option<&'m str>,
    leader: Option<LeaderHint>,
    digest: &'m Digest,
}

/// Why an abbreviated request cannot be expanded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExpansionError {
    /// The bytes are not an abbreviated request.
    #[error("Malformed gossip: the abbreviated message is too short or too long")]
    Malformed,
    /// This process does not have the sender's baseline.
    #[error("The abbreviated message has an unknown hash; send it in full")]
    UnknownBaseline,
}

impl ExpansionError {
    /// The HTTP status of the response.
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::Malformed => 400,
            Self::UnknownBaseline => 409,
        }
    }

    /// The HTTP body of the response.
    #[must_use]
    pub fn body(self) -> RefusalBody {
        RefusalBody { status: "error", message: self.to_string() }
    }
}

/// Returns whether `body` is an abbreviated message, rather than JSON.
#[must_use]
pub fn is_abbreviated(body: &[u8]) -> bool {
    body.first() == Some(&MARKER)
}

/// Expands the abbreviated `reply` to `request`. Returns `None` if the reply is malformed.
#[must_use]
pub fn expand_reply(request: &GossipMessage, reply: &[u8]) -> Option<GossipReply> {
    let digest = read_heartbeats(request.digest.as_ref()?, reply.strip_prefix(&[MARKER])?)?;
    Some(GossipReply {
        status: "ok".to_owned(),
        node_count: digest.len(),
        cluster: request.cluster.clone(),
        digest: Some(digest),
        leader: request.leader,
        ..GossipReply::default()
    })
}

impl<Peer> Default for Abbreviator<Peer> {
    fn default() -> Self {
        Self {
            current: None,
            changed_at: Instant::default(),
            previous: None,
            agreeing_peers: BTreeMap::new(),
        }
    }
}

impl<Peer: Ord> Abbreviator<Peer> {
    /// Returns the abbreviated form of a request to `peer`, or `None` if it must be sent in full.
    ///
    /// The form omits the sender's own record, which a peer with the same baseline already has. The
    /// second request of an exchange has no digest, and is never abbreviated.
    pub fn abbreviate_request(
        &mut self,
        now: Instant,
        peer: &Peer,
        request: &GossipMessage,
    ) -> Option<Vec<u8>> {
        let summary = Summary::of_request(request)?;
        let hash = self.update_baseline(now, summary);
        let agreed_at = self.agreeing_peers.get(peer)?;
        if now.since(self.changed_at) < UNCHANGED_TIME_BEFORE_ABBREVIATION
            || now.since(*agreed_at) >= FULL_REQUEST_INTERVAL
        {
            return None;
        }
        let mut body = vec![MARKER, u8::try_from(request.sender_id?).ok()?];
        body.put_u64_le(request.process?);
        body.put_u64_le(hash);
        write_heartbeats(summary.digest, &mut body);
        Some(body)
    }

    /// Expands the abbreviated request `body`. Returns it with the hash of its baseline, which
    /// [`Self::abbreviate_reply`] needs.
    ///
    /// # Errors
    /// When the request is malformed, or this process does not have its baseline.
    pub fn expand_request(&self, body: &[u8]) -> Result<(GossipMessage, u64), ExpansionError> {
        let mut rest = body.strip_prefix(&[MARKER]).ok_or(ExpansionError::Malformed)?;
        let sender_id = rest.try_get_u8().map_err(|_| ExpansionError::Malformed)?;
        let process = rest.try_get_u64_le().map_err(|_| ExpansionError::Malformed)?;
        let hash = rest.try_get_u64_le().map_err(|_| ExpansionError::Malformed)?;
        let mut known = self.current.iter().chain(&self.previous);
        let baseline =
            known.find(|baseline| baseline.hash == hash).ok_or(ExpansionError::UnknownBaseline)?;
        let digest = read_heartbeats(&baseline.digest, rest).ok_or(ExpansionError::Malformed)?;
        let request = GossipMessage {
            sender_id: Some(u64::from(sender_id)),
            cluster: baseline.cluster.clone(),
            digest: Some(digest),
            leader: baseline.leader,
            process: Some(process),
            ..GossipMessage::default()
        };
        Ok((request, hash))
    }

    /// Returns the abbreviated form of `reply`, or `None` if it must be sent in full.
    /// `request_hash` is the hash in the request, or `None` if the request came in full.
    pub fn abbreviate_reply(
        &mut self,
        now: Instant,
        request_hash: Option<u64>,
        reply: &GossipReply,
    ) -> Option<Vec<u8>> {
        let summary = Summary::of_reply(reply)?;
        let hash = self.update_baseline(now, summary);
        if request_hash != Some(hash) || !reply.delta.is_empty() {
            return None;
        }
        let mut body = vec![MARKER];
        write_heartbeats(summary.digest, &mut body);
        Some(body)
    }

    /// Records a reply in full from a `peer` that has said that it reads abbreviated requests.
    pub fn on_full_reply(&mut self, now: Instant, peer: Peer, reply: &GossipReply) {
        let Some(summary) = Summary::of_reply(reply) else { return };
        if self.current.as_ref().is_some_and(|baseline| baseline.matches(summary)) {
            self.agreeing_peers.insert(peer, now);
        } else {
            self.agreeing_peers.remove(&peer);
        }
    }

    /// Makes the next request to `peer` a request in full. Call this when a request has failed or
    /// was refused, and when the reply does not say that the peer reads abbreviated requests.
    pub fn forget(&mut self, peer: &Peer) {
        self.agreeing_peers.remove(peer);
    }

    /// Makes the baseline of an outgoing message the current baseline, and returns its hash.
    fn update_baseline(&mut self, now: Instant, summary: Summary<'_>) -> u64 {
        if let Some(current) = self.current.as_ref().filter(|current| current.matches(summary)) {
            return current.hash;
        }
        // A peer may have adopted the baseline somewhat earlier than this process, so keep it after
        // half of the time that abbreviation needs.
        if now.since(self.changed_at) >= UNCHANGED_TIME_BEFORE_ABBREVIATION / 2 {
            self.previous = self.current.take();
        }
        self.changed_at = now;
        self.agreeing_peers.clear();
        self.current.insert(Baseline::of(summary)).hash
    }
}

impl Baseline {
    fn of(summary: Summary<'_>) -> Self {
        let lines: Vec<_> = summary.lines_without_heartbeats().collect();
        let json = serde_json::to_vec(&(summary.cluster, summary.leader, lines))
            .expect("numbers and strings have a JSON form");
        Self {
            cluster: summary.cluster.map(str::to_owned),
            leader: summary.leader,
            digest: summary.digest.clone(),
            hash: xxh3_64(&json),
        }
    }

    /// Returns whether a message with `summary` has this baseline.
    fn matches(&self, summary: Summary<'_>) -> bool {
        let own = Summary { digest: &self.digest, ..summary };
        self.cluster.as_deref() == summary.cluster
            && self.leader == summary.leader
            && own.lines_without_heartbeats().eq(summary.lines_without_heartbeats())
    }
}

impl<'m> Summary<'m> {
    fn of_request(request: &'m GossipMessage) -> Option<Self> {
        let digest = request.digest.as_ref()?;
        Some(Self { cluster: request.cluster.as_deref(), leader: request.leader, digest })
    }

    fn of_reply(reply: &'m GossipReply) -> Option<Self> {
        let digest = reply.digest.as_ref()?;
        Some(Self { cluster: reply.cluster.as_deref(), leader: reply.leader, digest })
    }

    /// Returns the id, the incarnation and the metadata version of each known node.
    fn lines_without_heartbeats(self) -> impl Iterator<Item = [u64; 3]> {
        let lines = known_lines(self.digest);
        lines.map(|(id, line)| [u64::from(id), line.incarnation, line.metadata_version])
    }
}

/// Returns the lines of `digest` that are not tombstones.
fn known_lines(digest: &Digest) -> impl Iterator<Item = (u8, DigestLine)> {
    digest.iter().filter(|(_, line)| !line.is_tombstone()).map(|(id, line)| (*id, *line))
}

fn write_heartbeats(digest: &Digest, body: &mut Vec<u8>) {
    for (_, line) in known_lines(digest) {
        encode_varint(line.version, body);
        encode_varint(line.age_ms, body);
    }
}

/// Returns the known nodes of `baseline` with the versions and ages in `bytes`, or `None` unless
/// `bytes` has exactly one version and one age for each of these nodes.
fn read_heartbeats(baseline: &Digest, mut bytes: &[u8]) -> Option<Digest> {
    let mut digest = baseline.clone();
    digest.retain(|_, line| !line.is_tombstone());
    for DigestLine { version, age_ms, .. } in digest.values_mut() {
        *version = decode_varint(&mut bytes).ok()?;
        *age_ms = decode_varint(&mut bytes).ok()?;
    }
    bytes.is_empty().then_some(digest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::NodeRecord;

    const PEER: u8 = 2;

    #[test]
    fn an_abbreviated_exchange_carries_the_same_digests_as_a_full_one() {
        let (mut caller, mut peer) = agreeing_processes();
        let sent = request(70_000);

        let body = caller.abbreviate_request(at(3), &PEER, &sent).unwrap();
        let (received, hash) = peer.expand_request(&body).unwrap();
        let reply_body = peer.abbreviate_reply(at(3), Some(hash), &reply(70_001)).unwrap();

        assert_eq!(received, sent);
        assert_eq!(expand_reply(&sent, &reply_body), Some(reply(70_001)));
        assert!(body.len() + reply_body.len() < 50, "{body:?} {reply_body:?}");
    }

    #[test]
    fn any_change_apart_from_heartbeats_is_sent_in_full_in_both_directions() {
        let changes: [fn(&mut Digest, &mut Option<LeaderHint>); 5] = [
            |digest, _| digest.get_mut(&5).unwrap().incarnation += 1,
            |digest, _| digest.get_mut(&5).unwrap().metadata_version += 1,
            |digest, _| digest.extend([(6, DigestLine::from([1, 1, 1, 0]))]),
            |digest, _| digest.retain(|id, _| *id != 5),
            |_, leader| leader.as_mut().unwrap().proposal_number += 100,
        ];
        for (index, change) in changes.iter().enumerate() {
            let (mut caller, mut peer) = agreeing_processes();
            let body = caller.abbreviate_request(at(3), &PEER, &request(20)).unwrap();
            let (_, hash) = peer.expand_request(&body).unwrap();
            let mut changed_reply = reply(21);
            change(changed_reply.digest.as_mut().unwrap(), &mut changed_reply.leader);
            let mut changed_request = request(21);
            change(changed_request.digest.as_mut().unwrap(), &mut changed_request.leader);

            assert_eq!(peer.abbreviate_reply(at(3), Some(hash), &changed_reply), None, "{index}");
            assert_eq!(caller.abbreviate_request(at(3), &PEER, &changed_request), None, "{index}");
            assert!(peer.expand_request(&body).is_ok(), "other callers need no second attempt");
        }
    }

    #[test]
    fn a_reply_with_records_or_to_a_full_request_is_sent_in_full() {
        let (mut caller, mut peer) = agreeing_processes();
        let body = caller.abbreviate_request(at(3), &PEER, &request(20)).unwrap();
        let (_, hash) = peer.expand_request(&body).unwrap();
        let delta = BTreeMap::from([("5".to_owned(), NodeRecord::default())]);
        let with_records = GossipReply { delta, ..reply(21) };
        assert_eq!(peer.abbreviate_reply(at(3), Some(hash), &with_records), None);
        assert_eq!(peer.abbreviate_reply(at(3), None, &reply(21)), None);
    }

    #[test]
    fn requests_are_abbreviated_only_while_the_peer_is_known_to_agree() {
        let (mut caller, _) = agreeing_processes();
        let is_short = |caller: &mut Abbreviator<u8>, second, peer| {
            caller.abbreviate_request(at(second), &peer, &request(20)).is_some()
        };
        assert!(!is_short(&mut caller, 1, PEER), "the baseline is too new");
        assert!(is_short(&mut caller, 2, PEER));
        assert!(!is_short(&mut caller, 2, PEER + 1), "this peer has never replied");
        assert!(!is_short(&mut caller, 60, PEER), "a full request is due");
        caller.on_full_reply(at(60), PEER, &reply(20));
        assert!(is_short(&mut caller, 61, PEER));
        caller.on_full_reply(at(61), PEER, &GossipReply { leader: None, ..reply(20) });
        assert!(!is_short(&mut caller, 62, PEER), "the peer has another baseline");
        caller.on_full_reply(at(62), PEER, &reply(20));
        caller.forget(&PEER);
        assert!(!is_short(&mut caller, 63, PEER));
    }

    #[test]
    fn a_request_with_an_unknown_hash_or_a_wrong_length_is_refused() {
        let (mut caller, peer) = agreeing_processes();
        let body = caller.abbreviate_request(at(3), &PEER, &request(20)).unwrap();
        let restarted = Abbreviator::<u8>::default();
        assert_eq!(restarted.expand_request(&body), Err(ExpansionError::UnknownBaseline));
        for length in 0..body.len() {
            assert_eq!(peer.expand_request(&body[..length]), Err(ExpansionError::Malformed));
        }
        let too_long = [&body[..], &[0]].concat();
        assert_eq!(peer.expand_request(&too_long), Err(ExpansionError::Malformed));
    }

    /// Returns two processes that have had one exchange in full, at the time 0.
    fn agreeing_processes() -> (Abbreviator<u8>, Abbreviator<u8>) {
        let mut caller = Abbreviator::default();
        let mut peer = Abbreviator::default();
        assert_eq!(caller.abbreviate_request(at(0), &PEER, &request(10)), None);
        assert_eq!(peer.abbreviate_reply(at(0), None, &reply(11)), None);
        caller.on_full_reply(at(0), PEER, &reply(11));
        (caller, peer)
    }

    fn request(version: u64) -> GossipMessage {
        let GossipReply { cluster, digest, leader, .. } = reply(version);
        let empty = GossipMessage::default();
        GossipMessage { sender_id: Some(1), cluster, digest, leader, process: Some(77), ..empty }
    }

    fn reply(version: u64) -> GossipReply {
        let digest = Digest::from([
            (1, DigestLine::from([1 << 50, version, 3, 0])),
            (5, DigestLine::from([1 << 51, version + 9, 7, version % 500])),
        ]);
        GossipReply {
            status: "ok".to_owned(),
            node_count: 2,
            cluster: Some("test".to_owned()),
            digest: Some(digest),
            leader: Some(LeaderHint { proposal_number: 501, leader_id: 1 }),
            ..GossipReply::default()
        }
    }

    fn at(second: u64) -> Instant {
        Instant::from_nanos(second * 1_000_000_000)
    }
}

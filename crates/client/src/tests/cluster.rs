//! A small cluster in memory. A script or a seed decides how each request fails.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::clock::uptime;
use crate::transport::{Body, BoxFuture, Request, Response, Transport};
use crate::{Client, Error, ErrorKind, Result};

const PAGE_ITEMS: usize = 3;

/// What a node does with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Works,
    Closed,
    Busy,
    Refuses,
    Follows,
    /// The node cannot read yet, as just after its start, but it can write.
    Starts,
    /// The node lags, so it refuses stale reads of the newest revision.
    Lags,
    /// The node's certificate is from another CA.
    Foreign,
    /// A proxy in front of the node responds with this status.
    Proxy(u16),
    // With the following behaviours, the node applies the request before it misbehaves.
    Hangs,
    Breaks,
    Late,
    Slow,
}

#[derive(Clone)]
pub(super) struct Cluster(Arc<Mutex<State>>);

pub(super) struct State {
    pub(super) rng: ChaCha8Rng,
    /// The fixed behaviour of each node. If empty, the seeded generator decides for each request.
    pub(super) script: Vec<Behaviour>,
    /// The nodes that got a request other than a probe.
    pub(super) asked: Vec<usize>,
    /// One change for each revision.
    pub(super) history: Vec<Value>,
    /// The nodes that run an older release, which does not serve `/once`.
    pub(super) older_nodes: Vec<usize>,
    /// The outcome of each write of keys, under its idempotency key.
    receipts: BTreeMap<Vec<u8>, Option<Value>>,
    /// Each value with its idempotency key.
    pub(super) list: Vec<(String, Value)>,
    /// The TTL of each lease in seconds, and the uptime at which it expires.
    leases: BTreeMap<u64, (u64, Duration)>,
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: ChaCha8Rng::seed_from_u64(seed),
            script: Vec::new(),
            asked: Vec::new(),
            history: Vec::new(),
            older_nodes: Vec::new(),
            receipts: BTreeMap::new(),
            list: Vec::new(),
            leases: BTreeMap::new(),
        })))
    }

    pub(super) fn client(&self, nodes: usize) -> Client {
        Client::with_transports((0..nodes).map(|at| Node(self.clone(), at))).unwrap()
    }

    /// Locks the state, and first expires leases, as early as the guarantees allow.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap();
        while let Some((&id, _)) = state.leases.iter().find(|(_, (_, ends))| *ends <= uptime()) {
            state.revoke(id);
        }
        state
    }

    pub(super) async fn pause(&self, ms_max: u64) {
        let ms = self.state().rng.random_range(0..=ms_max);
        sleep(Duration::from_millis(ms)).await;
    }

    /// Streams the events of a watch in random pieces. The stream may end or hang after any piece.
    fn events(&self, prefix: String, from: usize) -> Body {
        let start = (self.clone(), prefix, from, VecDeque::<u8>::new());
        let pieces = stream::unfold(start, async |(cluster, prefix, mut next, mut text)| {
            cluster.pause(if text.is_empty() { 200 } else { 5 }).await;
            let (luck, bytes) = {
                let mut state = cluster.state();
                if text.is_empty() {
                    let change = state.history.get(next - 1).inspect(|_| next += 1);
                    let changes =
                        change.filter(|it| it["key"].as_str().unwrap().starts_with(&prefix));
                    let event = json!({ "revision": next - 1, "changes": changes.as_slice() });
                    text.extend(format!(": still here\n\ndata: {event}\n\n").bytes());
                }
                (state.rng.random_range(0..40), state.rng.random_range(1..=text.len()))
            };
            match luck {
                0 => None,
                1 => pending().await,
                _ => Some((Ok(text.drain(..bytes).collect()), (cluster, prefix, next, text))),
            }
        });
        pieces.boxed()
    }
}

impl State {
    pub(super) fn put(&mut self, key: &str, value: &str, lease: Option<u64>) -> usize {
        let revision = self.history.len() + 1;
        self.history.push(json!({
            "type": "put", "key": key, "value": value, "lease": lease,
            "revision": revision, "created_revision": revision,
        }));
        revision
    }

    pub(super) fn keys_at(&self, revision: usize) -> BTreeMap<String, Value> {
        let changes = self.history.iter().take(revision);
        let mut keys: BTreeMap<_, _> =
            changes.map(|it| (it["key"].as_str().unwrap().to_owned(), it.clone())).collect();
        keys.retain(|_, it| it["type"] == "put");
        keys
    }

    fn revoke(&mut self, id: u64) {
        self.leases.remove(&id);
        let keys = self.keys_at(usize::MAX).into_iter().filter(|(_, it)| it["lease"] == id);
        self.history.extend(keys.map(|(key, _)| json!({ "type": "delete", "key": key })));
    }

    fn hold(&mut self, id: u64, ttl: u64) -> Value {
        self.leases.insert(id, (ttl, uptime() + Duration::from_secs(ttl)));
        json!({ "id": id, "ttl": ttl })
    }

    fn act(&mut self, node: usize, is_probe: bool) -> Behaviour {
        use Behaviour::{Breaks, Busy, Closed, Hangs, Late, Slow, Starts, Works};
        self.asked.extend((!is_probe).then_some(node));
        match self.script.get(node) {
            Some(Starts) if is_probe => Busy,
            Some(Busy | Breaks | Late | Behaviour::Follows | Behaviour::Proxy(_)) if is_probe => {
                Works
            }
            Some(act) => *act,
            None if self.rng.random_bool(0.6) => Works,
            None => *[Closed, Busy, Hangs, Breaks, Late, Slow].choose(&mut self.rng).unwrap(),
        }
    }

    /// Serves a request, and replays the stored outcome for a known idempotency key. `None` means
    /// 404.
    fn serve(&mut self, node: usize, request: &Request<Bytes>) -> Option<Value> {
        let path = request.uri().path();
        let Some(path) = path.strip_prefix("/once").filter(|_| !self.older_nodes.contains(&node))
        else {
            return self.apply(path, request);
        };
        let key = request.headers()["idempotency-key"].as_bytes().to_vec();
        if !self.receipts.contains_key(&key) {
            let outcome = self.apply(path, request);
            self.receipts.insert(key.clone(), outcome);
        }
        self.receipts[&key].clone()
    }

    fn apply(&mut self, path: &str, request: &Request<Bytes>) -> Option<Value> {
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let path = path.trim_start_matches('/');
        let (route, rest) = path.split_once('/').unwrap_or((path, ""));
        let (now, id) = (self.history.len(), rest.parse().unwrap_or(0));
        Some(match (request.method().as_str(), route) {
            ("PUT", "keys") => json!({ "revision": self.put(rest, "", None) }),
            ("GET", "keys") => {
                let (prefix, after) = (option(request, "prefix"), option(request, "after"));
                let mut keys = self.keys_at(option(request, "revision").parse().unwrap_or(now));
                keys.retain(|key, _| key.starts_with(prefix) && key.as_str() > after);
                let page: Vec<_> = keys.values().take(PAGE_ITEMS).collect();
                json!({ "revision": now, "has_more": keys.len() > PAGE_ITEMS, "keys": page })
            }
            ("POST", "leases") if id == 0 => {
                let id = self.rng.random_range(2..1 << 50);
                self.hold(id, body["ttl"].as_u64()?)
            }
            ("POST", "leases") => self.hold(id, self.leases.get(&id)?.0),
            ("DELETE", "leases") => {
                self.revoke(id);
                json!({})
            }
            ("POST", "txn") => {
                let put = &body["then"][0]["put"];
                let (key, lease) = (put["key"].as_str()?, put["lease"].as_u64()?);
                self.leases.get(&lease)?;
                let found = self.keys_at(now).remove(key);
                let revision = if found.is_some() { now } else { self.put(key, "", Some(lease)) };
                let results = json!([{ "keys": found.as_slice() }]);
                json!({ "succeeded": found.is_none(), "revision": revision, "results": results })
            }
            ("POST", "send") => {
                let key = request.headers()["idempotency-key"].to_str().ok()?;
                if self.list.iter().all(|it| it.0 != key) {
                    self.list.push((key.to_owned(), body["value"].clone()));
                }
                json!({ "index": self.list.iter().position(|it| it.0 == key)? + 1 })
            }
            ("GET", "read") => {
                let (from, newest) =
                    (option(request, "from").parse().unwrap_or(1), self.list.len());
                let values: Vec<_> =
                    self.list.iter().skip(from - 1).take(PAGE_ITEMS).map(|it| &it.1).collect();
                json!({ "values": values, "first_index": from, "delivered_index": newest })
            }
            _ => return None,
        })
    }
}

struct Node(Cluster, usize);

impl Transport for Node {
    fn url(&self) -> &'static str {
        "http://node:1"
    }

    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>>> {
        let Self(cluster, node) = self;
        Box::pin(async move {
            cluster.pause(20).await;
            let act = cluster.state().act(*node, request.uri().path() == "/leases/1");
            let (path, is_long) = (request.uri().path(), request.body().len() > 100_000);
            let is_unread = path.starts_with("/once") && cluster.state().older_nodes.contains(node);
            let act = if is_unread && is_long { Behaviour::Breaks } else { act };
            let answer = match act {
                Behaviour::Closed => return Err(Error::not_sent(ErrorKind::Unreachable, "closed")),
                Behaviour::Busy => return Ok(reply(503, &json!({ "outcome": "not_applied" }))),
                Behaviour::Follows => {
                    return Ok(reply(503, &json!({ "status": 503, "leader": null })));
                }
                Behaviour::Foreign => {
                    return Err(Error::not_sent(ErrorKind::Certificate, "foreign"));
                }
                Behaviour::Lags if option(&request, "consistency") == "stale" => {
                    return Ok(reply(400, &json!({})));
                }
                Behaviour::Proxy(status) => return Ok(reply(status, &json!("a page of a proxy"))),
                Behaviour::Refuses => return Ok(reply(400, &json!({}))),
                Behaviour::Works
                | Behaviour::Starts
                | Behaviour::Lags
                | Behaviour::Hangs
                | Behaviour::Breaks
                | Behaviour::Late
                | Behaviour::Slow => cluster.state().serve(*node, &request),
            };
            cluster.pause(if act == Behaviour::Slow { 6000 } else { 20 }).await;
            Ok(match (act, answer) {
                (Behaviour::Hangs, _) => pending().await,
                (Behaviour::Breaks, _) => {
                    return Err(Error::maybe_sent(ErrorKind::NoResponse, "reset"));
                }
                (Behaviour::Late, _) => reply(504, &json!({ "outcome": "unknown" })),
                (_, Some(answer)) => reply(200, &answer),
                (_, None) if request.uri().path() == "/watch/keys" => {
                    let prefix = [option(&request, "prefix"), option(&request, "key")].concat();
                    Response::builder()
                        .header("content-type", "text/event-stream")
                        .header("paxos-progress-ms", 500)
                        .body(cluster.events(prefix, option(&request, "from").parse().unwrap()))
                        .unwrap()
                }
                (_, None) => reply(404, &json!({ "status": 404 })),
            })
        })
    }
}

fn option<'r>(request: &'r Request<Bytes>, name: &str) -> &'r str {
    let mut options = request.uri().query().unwrap_or_default().split('&');
    options.find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn reply(status: u16, body: &Value) -> Response<Body> {
    let body = stream::iter([Ok(Bytes::from(body.to_string()))]).boxed();
    Response::builder().status(status).body(body).unwrap()
}

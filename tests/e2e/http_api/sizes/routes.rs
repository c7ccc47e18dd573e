//! A request of any size for every route that takes a body, a key or a name from its caller.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::config::Config;
use paxosd::etcd::messages as etcd;
use serde_json::{Value, json};

use super::send::{Effect, Grpc, Request, grpc};

/// The lease of all locks and elections.
pub(super) const LEASE: u64 = 7;

/// The longest head of a request, and the longest key of a read that goes over a link.
const URL_LIMITS: [usize; 2] = [64 << 10, 32 << 10];

/// The longest write and the longest message of etcd's API, and what its longest JSON holds.
const ETCD_LIMITS: [usize; 3] = [3 << 19, 2 << 20, (3 << 20) / 4 * 3];

/// Makes a request from a name that no other request has, and a size.
type Make = Box<dyn Fn(&str, usize) -> Request>;

/// One way to use a route.
pub(super) struct Route {
    /// The sizes at which its requests reach a limit.
    pub(super) limits: Vec<usize>,
    pub(super) make: Make,
}

/// All routes, with the limits of `config`.
pub(super) fn all(config: &Config) -> Vec<Route> {
    [list(config), keys(config), urls(config), without_data(config), of_etcd(config)]
        .into_iter()
        .flatten()
        .collect()
}

fn route(limits: &[usize], make: impl Fn(&str, usize) -> Request + 'static) -> Route {
    Route { limits: limits.to_vec(), make: Box::new(make) }
}

/// A text of `size` bytes that begins with `name`, and is never shorter than that.
fn text(name: &str, size: usize) -> String {
    name.to_owned() + &"x".repeat(size.saturating_sub(name.len()))
}

/// A JSON value of `bytes` bytes.
pub(super) fn value_of(bytes: usize) -> String {
    bytes
        .checked_sub(2)
        .map_or_else(|| "1".repeat(bytes), |inner| format!("\"{}\"", text("", inner)))
}

fn list(config: &Config) -> Vec<Route> {
    let limits = &config.limits;
    let (value, body, count) = (limits.value_bytes, limits.request_bytes, limits.request_values);
    let mut routes = vec![
        route(&[value, body], |name, size| {
            let line = format!("\"{}\"\n", text(name, size));
            let request = Request::post("client1", "/send", line).with(Effect::Values(1));
            request.header("content-type: application/x-ndjson".to_owned())
        }),
        route(&[255, URL_LIMITS[0]], |name, size| {
            let request = Request::post("client1", "/send", r#"{"value":1}"#.to_owned());
            request.with(Effect::Values(1)).header(format!("idempotency-key: {}", text(name, size)))
        }),
        route(&[body], |name, size| {
            let body = format!(r#"{{"value":1,"request_id":"{}"}}"#, text(name, size));
            Request::post("proposer1", "/propose", body).with(Effect::Values(1))
        }),
    ];
    for (node, path) in [("client1", "/send"), ("proposer1", "/propose")] {
        let values = move |values: Vec<String>| {
            let body = format!(r#"{{"values":[{}]}}"#, values.join(","));
            Request::post(node, path, body).with(Effect::Values(values.len()))
        };
        routes.extend([
            route(&[value], move |name, size| values(vec![format!("\"{}\"", text(name, size))])),
            route(&[count], move |_, size| values(vec!["1".to_owned(); size])),
            // As many values as are allowed, because each one grows when it is encoded.
            route(&[body], move |_, size| values(vec![value_of(size / count - 1); count])),
        ]);
    }
    routes
}

fn keys(config: &Config) -> Vec<Route> {
    let (body, command) = (config.limits.request_bytes, config.command_bytes_max());
    let segment = usize::try_from(config.journal.segment_bytes).unwrap();
    let txn = |body: String| Request::post("client1", "/txn", body);
    let put = |name: &str| format!(r#"{{"put":{{"key":"{name}","value":""}}}}"#);
    let repeats = |key: String| {
        format!(r#"{{"key":"{key}","exists":false,"revision":0,"created_revision":0,"version":0}}"#)
    };
    vec![
        route(&[body], |name, size| {
            let path = format!("/keys/{name}");
            Request::new("client1", "PUT", path, text("", size)).with(Effect::Key)
        }),
        route(&[command / 4, segment / 4, body], move |name, size| {
            let (condition, put) = (repeats(text(name, size)), put(name));
            txn(format!(r#"{{"if":[{condition}],"then":[{put}]}}"#)).with(Effect::Key)
        }),
        route(&[body / 4, command / 4], move |name, size| {
            txn(format!(r#"{{"if":[{}]}}"#, repeats(text(name, size))))
        }),
        route(&[command / 2], move |name, size| {
            txn(format!(r#"{{"then":[{{"delete":{{"prefix":"{}"}}}}]}}"#, text(name, size)))
        }),
        route(&[128], move |name, size| {
            let puts: Vec<String> = (0..size).map(|at| put(&format!("{name}{at}"))).collect();
            txn(format!(r#"{{"then":[{}]}}"#, puts.join(","))).with(Effect::Key)
        }),
    ]
}

/// The routes that take a key or a name in their URL.
fn urls(config: &Config) -> Vec<Route> {
    let command = config.command_bytes_max();
    let limits = [command / 3, command / 2].map(|limit| limit.min(URL_LIMITS[0]));
    let limits = [limits, URL_LIMITS].concat();
    let url = |node, method, path: &'static str| {
        move |name: &str, size| {
            Request::new(node, method, format!("{path}{}", text(name, size)), String::new())
        }
    };
    let (put, watch) =
        (url("client1", "PUT", "/keys/"), url("client1", "GET", "/watch/keys?prefix="));
    let mut routes = vec![
        route(&limits, move |name, size| put(name, size).with(Effect::Key)),
        route(&limits, move |name, size| {
            put(name, size).with(Effect::Key).header("if-none-match: *".to_owned())
        }),
        route(&limits, move |name, size| watch(name, size).with(Effect::Stream)),
        route(&limits, url("client1", "DELETE", "/keys/")),
    ];
    let others = [
        ("client1", "GET", "/keys/"),
        ("client1", "GET", "/keys?prefix="),
        ("client1", "GET", "/read?limit=1&unknown="),
        ("client1", "GET", "/requests/"),
        ("client1", "GET", "/leases/"),
        ("client1", "POST", "/leases/"),
        ("client1", "DELETE", "/leases/"),
        ("learner1", "GET", "/keys/"),
        ("learner1", "GET", "/keys?limit=1&values=false&after="),
        ("learner1", "GET", "/get-values?from="),
        ("learner1", "GET", "/values/"),
        ("learner1", "GET", "/watch?from="),
        ("learner1", "GET", "/backup?consistency="),
        ("learner1", "GET", "/requests/"),
        ("learner1", "GET", "/deliveries/"),
        ("acceptor1", "GET", "/view-logs?since="),
        ("acceptor1", "GET", "/page/"),
    ];
    routes.extend(others.map(|(node, method, path)| route(&URL_LIMITS, url(node, method, path))));
    routes
}

/// The routes whose bodies do not reach the log. Each body has one long text.
fn without_data(config: &Config) -> Vec<Route> {
    let calls = [
        ("client1", "/leases", r#""ttl":3600,"unknown":"#),
        ("client1", "/notify", r#""learner_id":7,"proposal_number":1,"learned_at":"","value":"#),
        ("client1", "/revision", r#""above":0,"unknown":"#),
        ("client1", "/gossip", r#""sender_role":"#),
        ("client1", "/v3/unknown", r#""unknown":"#),
        ("proposer1", "/heartbeat", r#""unknown":"#),
        ("proposer1", "/members", r#""acceptors":[],"unknown":"#),
        ("acceptor1", "/prepare", r#""proposer_id":1,"proposal_number":101,"unknown":"#),
        ("learner1", "/learn", r#""acceptor_id":4,"proposal_number":101,"value":"#),
        ("learner1", "/keys", r#""unknown":"#),
        ("learner1", "/answers", r#""unknown":"#),
        ("learner1", "/watch", r#""unknown":"#),
    ];
    let routes = calls.map(|(node, path, fields)| {
        route(&[config.limits.request_bytes], move |name, size| {
            Request::post(node, path, format!(r#"{{{fields}"{}"}}"#, text(name, size)))
        })
    });
    routes.into()
}

/// A call of etcd's API: its path for JSON, how to send it with gRPC, what it does, and its message
/// around a text in base64.
type EtcdCall = (&'static str, Grpc, Effect, fn(&str) -> Value);

fn etcd_calls() -> Vec<EtcdCall> {
    macro_rules! calls {
        ($($path:literal $rpc:literal $type:ident $effect:ident $message:expr;)*) => {
            vec![$(($path, grpc::<etcd::$type>($rpc), Effect::$effect, $message)),*]
        };
    }
    calls! {
        "kv/put" "etcdserverpb.KV/Put" PutRequest Key |it| json!({ "key": it });
        "kv/put" "etcdserverpb.KV/Put" PutRequest Key
            |it| json!({ "key": "YQ==", "value": it, "prev_kv": true });
        "kv/range" "etcdserverpb.KV/Range" RangeRequest Nothing |it| json!({ "key": it });
        "kv/deleterange" "etcdserverpb.KV/DeleteRange" DeleteRangeRequest Nothing
            |it| json!({ "key": it });
        "kv/txn" "etcdserverpb.KV/Txn" TxnRequest Key
            |it| json!({ "success": [{ "request_put": { "key": "Yg==", "value": it } }] });
        "kv/txn" "etcdserverpb.KV/Txn" TxnRequest Nothing
            |it| json!({ "success": [{ "request_range": { "key": it } }] });
        "watch" "etcdserverpb.Watch/Watch" WatchRequest Stream
            |it| json!({ "create_request": { "key": it } });
        "lock/lock" "v3lockpb.Lock/Lock" LockRequest Key |it| json!({ "name": it, "lease": LEASE });
        "lock/unlock" "v3lockpb.Lock/Unlock" UnlockRequest Nothing |it| json!({ "key": it });
        "election/campaign" "v3electionpb.Election/Campaign" CampaignRequest Key
            |it| json!({ "name": it, "lease": LEASE });
        "election/proclaim" "v3electionpb.Election/Proclaim" ProclaimRequest Nothing
            |it| json!({ "leader": { "name": "YQ==", "key": it, "rev": 1, "lease": LEASE } });
        "election/resign" "v3electionpb.Election/Resign" ResignRequest Nothing
            |it| json!({ "leader": { "name": "YQ==", "key": it, "rev": 1, "lease": LEASE } });
        "election/leader" "v3electionpb.Election/Leader" LeaderRequest Nothing
            |it| json!({ "name": it });
        "election/observe" "v3electionpb.Election/Observe" LeaderRequest Stream
            |it| json!({ "name": it });
        "auth/authenticate" "etcdserverpb.Auth/Authenticate" AuthenticateRequest Nothing
            |it| json!({ "name": it });
    }
}

/// The calls of etcd's API that have only numbers. A field that they do not know makes them long.
const ETCD_WITHOUT_DATA: [(&str, &str); 14] = [
    ("kv/compaction", "KV/Compact"),
    ("lease/grant", "Lease/LeaseGrant"),
    ("lease/revoke", "Lease/LeaseRevoke"),
    ("lease/keepalive", "Lease/LeaseKeepAlive"),
    ("lease/timetolive", "Lease/LeaseTimeToLive"),
    ("lease/leases", "Lease/LeaseLeases"),
    ("cluster/member/list", "Cluster/MemberList"),
    ("maintenance/status", "Maintenance/Status"),
    ("maintenance/alarm", "Maintenance/Alarm"),
    ("maintenance/defragment", "Maintenance/Defragment"),
    ("maintenance/hashkv", "Maintenance/HashKV"),
    ("maintenance/hash", "Maintenance/Hash"),
    ("maintenance/snapshot", "Maintenance/Snapshot"),
    ("auth/status", "Auth/AuthStatus"),
];

fn of_etcd(config: &Config) -> Vec<Route> {
    let (body, command) = (config.limits.request_bytes, config.command_bytes_max());
    let ours = [body, body / 4 * 3, command / 4, command / 3, command / 2, command];
    // Above the limit of a format, all sizes are the same.
    let up_to = |most: usize| {
        let limits = ours.into_iter().chain(ETCD_LIMITS).filter(|limit| *limit < most);
        limits.chain([most]).collect::<Vec<_>>()
    };
    let (json_max, grpc_max) = ((body / 4 * 3).min(ETCD_LIMITS[2]), body.min(ETCD_LIMITS[1]));
    let coded = |name: &str, size| STANDARD.encode(text(name, size));
    let json =
        |path, body: &Value| Request::post("client1", &format!("/v3/{path}"), body.to_string());
    let mut routes = Vec::new();
    for (path, grpc, effect, message) in etcd_calls() {
        routes.push(route(&up_to(json_max), move |name, size| {
            json(path, &message(&coded(name, size))).with(effect)
        }));
        routes.push(route(&up_to(grpc_max), move |name, size| {
            grpc(&message(&coded(name, size))).with(effect)
        }));
    }
    for (path, rpc) in ETCD_WITHOUT_DATA {
        let effect = if rpc.ends_with("Snapshot") { Effect::Stream } else { Effect::Nothing };
        routes.push(route(&[json_max], move |name, size| {
            json(path, &json!({ "unknown": coded(name, size) })).with(effect)
        }));
        routes.push(route(&[grpc_max], move |name, size| {
            // None of these messages has a field with the number of `range_end`.
            let grpc = grpc::<etcd::Compare>(&format!("etcdserverpb.{rpc}"));
            grpc(&json!({ "range_end": coded(name, size) })).with(effect)
        }));
    }
    for (rpc, effect) in [("Check", Effect::Nothing), ("Watch", Effect::Stream)] {
        routes.push(route(&up_to(grpc_max), move |name, size| {
            let grpc = grpc::<etcd::HealthCheckRequest>(&format!("grpc.health.v1.Health/{rpc}"));
            grpc(&json!({ "service": text(name, size) })).with(effect)
        }));
    }
    // The parsers of JSON and of protobuf, and the store, each limit the depth.
    let depths = [42, 50, 128];
    routes.push(route(&depths, move |_, depth| json("kv/txn", &nested(depth)).with(Effect::Key)));
    routes.push(route(&depths, |_, depth| {
        grpc::<etcd::TxnRequest>("etcdserverpb.KV/Txn")(&nested(depth)).with(Effect::Key)
    }));
    routes
}

/// A write inside of so many transactions.
fn nested(depth: usize) -> Value {
    let write = json!({ "success": [{ "request_put": { "key": "Yw==" } }] });
    (1..depth).fold(write, |inner, _| {
        let mut outer = json!({ "success": [{}] });
        outer["success"][0]["request_txn"] = inner;
        outer
    })
}

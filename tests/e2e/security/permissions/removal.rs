//! A caller is removed, or loses rights, while its streams are open.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::TOKEN;

use super::{TEAM_A, TEAM_B, ask, base64, cluster_of, set_callers};

/// Far longer than anything here takes. Streams that are not ended have heartbeats only after it.
const TIMEOUT: Duration = Duration::from_secs(14);

/// A call whose response is read while it arrives.
pub(super) struct Stream {
    socket: TcpStream,
    text: String,
}

impl Stream {
    /// Makes a call such as `GET /watch/keys` with a token.
    pub(super) fn open(port: u16, token: &str, call: &str, body: &Value) -> Self {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Self::begin(port, token, call, &format!("content-length: {}\r\n\r\n{body}", body.len()))
    }

    fn begin(port: u16, token: &str, call: &str, rest: &str) -> Self {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let head = format!("{call} HTTP/1.1\r\nhost: test\r\nauthorization: Bearer {token}\r\n");
        socket.write_all(format!("{head}{rest}").as_bytes()).unwrap();
        Self { socket, text: String::new() }
    }

    pub(super) fn wait_for(&mut self, text: &str) {
        while !self.text.contains(text) {
            assert!(self.read(), "it has ended without `{text}`: {}", self.text);
        }
    }

    /// All that arrives until the node cuts the connection.
    pub(super) fn until_cut(mut self) -> String {
        for _ in 0..20 {
            if !self.read() {
                return self.text;
            }
        }
        panic!("it goes on: {}", self.text);
    }

    /// Returns false at the end.
    fn read(&mut self) -> bool {
        let mut bytes = [0; 4096];
        let count = match self.socket.read(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::ConnectionReset => 0,
            read => read.unwrap_or_else(|error| panic!("{error}: {}", self.text)),
        };
        self.text.push_str(&String::from_utf8_lossy(&bytes[..count]));
        count > 0
    }
}

#[test]
fn streams_end_when_their_rights_shrink_and_others_go_on() {
    let cluster = cluster_of(&[TEAM_A, TEAM_B, ("list", "may: [read, write]")]);
    let [client, learner] = ["client1", "learner1"].map(|name| cluster.node(name).api_port);
    let watch = json!({ "create_request": { "key": base64("a/1") } });
    let lines =
        "content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n2\r\n1\n\r\n";
    let mut ending = [
        Stream::open(client, "a", "GET /watch/keys?prefix=a/", &Value::Null),
        Stream::open(client, "a", "POST /v3/watch", &watch),
        Stream::open(learner, "list", "GET /watch", &Value::Null),
        Stream::begin(client, "list", "POST /send", lines),
    ];
    let mut staying = Stream::open(client, "b", "GET /watch/keys?prefix=b", &Value::Null);
    for stream in ending.iter_mut().chain([&mut staying]) {
        stream.wait_for("200 OK");
    }
    let lock = json!({ "name": base64("a/lock") });
    assert_eq!(ask(client, TOKEN, "POST /v3/lock/lock", &lock).status, 200);
    let mut waiter = Stream::open(client, "a", "POST /v3/lock/lock", &lock);
    let queue = || {
        let found = ask(client, TOKEN, "GET /keys?prefix=a/lock/", &Value::Null).json();
        found["keys"].as_array().unwrap().len()
    };
    cluster.poll("team A waits for the lock", || (queue() == 2).then_some(()));

    let narrow = "may: [read, write], prefixes: [a/x/]";
    set_callers(&cluster, &[("a", narrow), ("b", "may: [read], prefixes: [b]"), ("list", narrow)]);

    for stream in ending {
        // A stream that ends regularly has a last, empty chunk.
        assert!(!stream.until_cut().ends_with("\r\n0\r\n\r\n"));
    }
    waiter.wait_for("the permissions of the caller have changed");
    cluster.poll("team A has left the queue", || (queue() == 1).then_some(()));
    assert_eq!(ask(client, TOKEN, "PUT /keys/b/later", &json!(1)).status, 200);
    staying.wait_for("b/later");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_removed_caller_loses_its_watches_and_its_lock() {
    let cluster = cluster_of(&[("leaves", "may: [read, write]")]);
    let port = cluster.node("client1").api_port;
    let etcdctl = |line: &str| {
        let mut command = Command::new("timeout");
        command.args(["40", "etcdctl", "--user", "any:leaves", "--endpoints"]);
        command.arg(format!("127.0.0.1:{port}")).args(line.split(' ')).env("ETCDCTL_API", "3");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    };
    let mut holder = etcdctl("lock job --ttl 2");
    let mut key = String::new();
    BufReader::new(holder.stdout.as_mut().unwrap()).read_line(&mut key).unwrap();
    let read_key = || ask(port, TOKEN, &format!("GET /keys/{}", key.trim()), &Value::Null).status;
    assert_eq!(read_key(), 200, "{key}");
    let mut watcher = etcdctl("watch -i");
    let mut orders = watcher.stdin.take().unwrap();
    let mut seen = BufReader::new(watcher.stdout.take().unwrap());
    writeln!(orders, "watch job/ --prefix --rev 1").unwrap();
    assert_eq!(seen.read_line(&mut String::new()).unwrap(), "PUT\n".len());

    set_callers(&cluster, &[]);

    cluster.poll("the lock is free", || (read_key() == 404).then_some(()));
    assert_eq!(ask(port, TOKEN, "PUT /keys/db/password", &json!("too-late")).status, 200);
    // It may have ended already.
    writeln!(orders, "watch db/ --prefix --rev 1").ok();
    let ended = holder.wait().unwrap();
    assert_ne!(ended.code(), Some(124), "the holder has noticed");
    drop(orders);
    let mut rest = String::new();
    seen.read_to_string(&mut rest).unwrap();
    watcher.wait().unwrap();
    assert!(!rest.contains("DELETE") && !rest.contains("too-late"), "{rest}");
}

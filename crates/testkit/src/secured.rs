//! TLS and tokens for all clusters of the suite: `PAXOSD_E2E_TLS=1 cargo test --test e2e`.
//!
//! The nodes then take encrypted calls only, and ask for tokens. Callers have what they need.

use std::cell::Cell;
use std::fmt::Write as _;
use std::fs;
use std::future::pending;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, OnceLock, PoisonError};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink, split};
use tokio::runtime::Runtime;

use crate::config::{Schema, edited, has_machines};
use crate::connector::Client;
use crate::http::TOKEN;
use crate::ports::address;
use crate::{env_flag, program};

/// Switches both on.
const VARIABLE: &str = "PAXOSD_E2E_TLS";

/// The token of a caller who may only read.
pub const READER: &str = "reader-0123456789abcdef";

/// The token of a caller who may only write.
pub const WRITER: &str = "writer-0123456789abcdef";

/// The ports of the protected clusters, with the clients that trust their CAs.
static PROTECTED: Mutex<Vec<(Range<u16>, Client)>> = Mutex::new(Vec::new());

/// The size of each buffer on the way to a node.
const BUFFER_BYTES: usize = 64 << 10;

/// Bytes of data in one packet of a usual network.
const ETHERNET_MSS: u32 = 1460;

/// Runs the tasks that encrypt.
static RUNTIME: OnceLock<Runtime> = OnceLock::new();

thread_local! {
    static IS_PLAIN: Cell<bool> = const { Cell::new(false) };
}

/// Starts the clusters of this test without TLS and tokens in any case, because `_why`.
pub fn without_tls(_why: &str) {
    IS_PLAIN.set(true);
}

/// Marks the ports of a protected cluster, until it is dropped.
#[derive(Debug)]
pub(crate) struct Protection(Range<u16>);

impl Protection {
    /// Makes [`connect`] encrypt as `client` does at these `ports`, if this run has TLS.
    pub(crate) fn of(ports: Range<u16>, client: &Client) -> Option<Self> {
        let is_on = env_flag(VARIABLE) && !IS_PLAIN.get();
        is_on.then(|| {
            protected().push((ports.clone(), client.clone()));
            Self(ports)
        })
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        protected().retain(|(ports, _)| *ports != self.0);
    }
}

fn protected() -> std::sync::MutexGuard<'static, Vec<(Range<u16>, Client)>> {
    PROTECTED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The node key of the clusters that have one.
pub const NODE_KEY: &str = "0123456789abcdef0123456789abcdef";

/// Gives the nodes [`NODE_KEY`], with which a test can play a node. Callers stay anonymous.
pub fn share_node_key<C: Schema>(config: &mut C) {
    *config = edited(config, |document| {
        let key = Path::new(document["data_dir"].as_str().unwrap()).join("node.key");
        if !key.exists() {
            fs::write(&key, format!("{NODE_KEY}\n")).unwrap();
        }
        document["api"]["node_key_file"] = key.to_str().into();
    });
}

/// Makes the nodes ask for tokens. The callers of all tests have one that allows everything.
pub fn ask_for_tokens<C: Schema>(config: &mut C) {
    let text = token_entry("tests", TOKEN, "read, write, administer")
        + &token_entry("reader", READER, "read")
        + &token_entry("writer", WRITER, "write");
    *config = edited(config, |document| {
        let dir = Path::new(document["data_dir"].as_str().unwrap());
        let (tokens, key) = (dir.join("tokens.yaml"), dir.join("node.key"));
        fs::write(&tokens, text).unwrap();
        fs::write(&key, format!("{NODE_KEY}\n")).unwrap();
        document["api"]["tokens_file"] = tokens.to_str().into();
        document["api"]["node_key_file"] = key.to_str().into();
    });
}

/// One line of a token file.
fn token_entry(name: &str, secret: &str, rights: &str) -> String {
    let mut hash = String::new();
    for byte in Sha256::digest(secret) {
        write!(hash, "{byte:02x}").unwrap();
    }
    format!("- {{name: \"{name}\", sha256: \"{hash}\", may: [{rights}]}}\n")
}

/// Makes the nodes take encrypted calls with tokens only. Their certificates will be in `dir`.
pub(crate) fn protect<C: Schema>(config: &mut C, dir: &Path) {
    *config = edited(config, |document| {
        document["tls"] = settings::<Value>(dir, "required");
        if has_machines(config) {
            document["tls"]["certificate_file"] = json!(dir.join("{machine}.crt"));
            document["tls"]["key_file"] = json!(dir.join("{machine}.key"));
        }
    });
    ask_for_tokens(config);
}

/// The section `tls` of a configuration, with `mode` and the files in `dir`.
pub fn settings<T: DeserializeOwned>(dir: &Path, mode: impl Serialize) -> T {
    let section = json!({
        "mode": mode,
        "ca_file": dir.join("ca.crt"),
        "certificate_file": dir.join("{name}.crt"),
        "key_file": dir.join("{name}.key"),
    });
    serde_json::from_value(section).unwrap()
}

/// Makes certificates for the nodes in the file `config`, or only for `node`, and a CA if `dir` has
/// none.
pub fn certify(config: &Path, dir: &Path, node: Option<&str>) {
    let mut command = Command::new(program());
    command.arg("certs").arg(dir).arg("--config").arg(config);
    if let Some(node) = node {
        command.args(["--node", node]);
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn tls_of(port: u16) -> Option<Client> {
    protected().iter().find(|(ports, _)| ports.contains(&port)).map(|(_, tls)| tls.clone())
}

/// The line of a request that shows the token, if the node at `port` asks for one.
pub fn token_line(port: u16) -> String {
    tls_of(port).map_or_else(String::new, |_| format!("authorization: Bearer {TOKEN}\r\n"))
}

/// Connects to the node at `port` for a caller that writes and reads bytes. If the node wants TLS,
/// a task between the two encrypts them.
pub fn connect(port: u16) -> TcpStream {
    connect_with(port, None)
}

/// Likewise, for a caller with a buffer of `receive_bytes` for what the node answers.
pub fn connect_with(port: u16, receive_bytes: Option<usize>) -> TcpStream {
    let open = |port: u16| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
        if let Some(bytes) = receive_bytes {
            socket.set_recv_buffer_size(bytes).unwrap();
            // The node's send buffer grows with the size of packets. With those of the loopback, a
            // slow node could not fill it before it disconnects a caller who does not read.
            socket.set_tcp_mss(ETHERNET_MSS).unwrap();
        }
        socket.connect(&address(port).into()).unwrap();
        TcpStream::from(socket)
    };
    let node = open(port);
    let Some(tls) = tls_of(port) else { return node };
    let runtime = RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
    });
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let caller = open(listener.local_addr().unwrap().port());
    let (inside, _) = listener.accept().unwrap();
    if let Some(bytes) = receive_bytes {
        // Otherwise much of what the node or the caller does not read would wait here.
        SockRef::from(&inside).set_send_buffer_size(bytes).unwrap();
        SockRef::from(&inside).set_recv_buffer_size(BUFFER_BYTES).unwrap();
        SockRef::from(&node).set_send_buffer_size(BUFFER_BYTES).unwrap();
    }
    for stream in [&inside, &node] {
        stream.set_nonblocking(true).unwrap();
    }
    runtime.spawn(async move {
        let inside = tokio::net::TcpStream::from_std(inside).unwrap();
        let node = tokio::net::TcpStream::from_std(node).unwrap();
        match tls.connector().wrap(node, "127.0.0.1").await {
            Ok(node) => pass_on(inside, node).await,
            Err(error) => eprintln!("no TLS connection to port {port}: {error}"),
        }
    });
    caller
}

/// Copies in both directions until the node has ended the connection, or the caller is gone.
async fn pass_on(caller: tokio::net::TcpStream, node: impl AsyncRead + AsyncWrite) {
    let (mut from_caller, mut to_caller) = caller.into_split();
    let (mut from_node, mut to_node) = split(node);
    let there = async {
        if copy(&mut from_caller, &mut to_node).await.is_err() {
            // The node may answer before it has read everything.
            copy(&mut from_caller, &mut sink()).await.ok();
        }
        to_node.shutdown().await.ok();
        pending::<()>().await;
    };
    tokio::select! {
        () = there => {}
        _ = copy(&mut from_node, &mut to_caller) => {}
    }
    to_caller.shutdown().await.ok();
}

//! TLS and tokens for all clusters of the suite: `PAXOSD_E2E_TLS=1 cargo test --test e2e`.
//!
//! The nodes then take encrypted calls only, and ask for tokens. Callers have what they need.

use std::cell::Cell;
use std::fs;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, OnceLock, PoisonError};

use paxosd::config::{Config, Tls as TlsConfig, TlsMode};
use paxosd::http::access::Tokens;
use paxosd::http::{Right, Tls};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink, split};
use tokio::runtime::Runtime;

use super::http::TOKEN;

/// Switches both on.
const VARIABLE: &str = "PAXOSD_E2E_TLS";

/// Callers who may only read, or only write.
pub(crate) const READER: &str = "reader-0123456789abcdef";
pub(crate) const WRITER: &str = "writer-0123456789abcdef";

/// The ports of the protected clusters, with the certificates of their callers.
static PROTECTED: Mutex<Vec<(Range<u16>, Tls)>> = Mutex::new(Vec::new());

/// What may wait at each step on the way to a node.
const BUFFER_BYTES: usize = 64 << 10;

/// Bytes of data in one packet of a usual network.
const ETHERNET_MSS: u32 = 1460;

/// Runs the tasks that encrypt.
static RUNTIME: OnceLock<Runtime> = OnceLock::new();

thread_local! {
    static IS_PLAIN: Cell<bool> = const { Cell::new(false) };
}

/// Starts the clusters of this test without TLS and tokens in any case, because `_why`.
pub(crate) fn without_tls(_why: &str) {
    IS_PLAIN.set(true);
}

/// Marks the ports of a protected cluster, until it is dropped.
#[derive(Debug)]
pub(crate) struct Protection(Range<u16>);

impl Protection {
    /// Lets the callers that send byte by byte use `tls` at these `ports`, if this run has TLS.
    pub(crate) fn of(ports: Range<u16>, tls: &Tls) -> Option<Self> {
        let is_on = std::env::var_os(VARIABLE).is_some_and(|it| !it.is_empty()) && !IS_PLAIN.get();
        is_on.then(|| {
            protected().push((ports.clone(), tls.clone()));
            Self(ports)
        })
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        protected().retain(|(ports, _)| *ports != self.0);
    }
}

fn protected() -> std::sync::MutexGuard<'static, Vec<(Range<u16>, Tls)>> {
    PROTECTED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes the nodes ask for tokens. The callers of all tests have one that allows everything.
pub(crate) fn ask_for_tokens(config: &mut Config) {
    let (tokens, key) = (config.data_dir.join("tokens.yaml"), config.data_dir.join("node.key"));
    let all = [Right::Read, Right::Write, Right::Administer];
    let text = Tokens::line("tests", TOKEN, &all)
        + &Tokens::line("reader", READER, &[Right::Read])
        + &Tokens::line("writer", WRITER, &[Right::Write]);
    fs::write(&tokens, text).unwrap();
    fs::write(&key, "0123456789abcdef0123456789abcdef\n").unwrap();
    config.api.tokens_file = tokens.display().to_string();
    config.api.node_key_file = key.display().to_string();
}

/// Makes the nodes take encrypted calls with tokens only. Their certificates will be in `dir`.
pub(crate) fn protect(config: &mut Config, dir: &Path) {
    config.tls = settings(dir, TlsMode::Required);
    ask_for_tokens(config);
}

/// The settings that name the files in `dir`.
pub(crate) fn settings(dir: &Path, mode: TlsMode) -> TlsConfig {
    let file = |name: &str| dir.join(name).display().to_string();
    TlsConfig {
        mode,
        ca_file: file("ca.crt"),
        certificate_file: file("{name}.crt"),
        key_file: file("{name}.key"),
    }
}

/// Makes certificates for the nodes in the file `config`, or only for `node`, and a CA if `dir` has
/// none.
pub(crate) fn certify(config: &Path, dir: &Path, node: Option<&str>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.arg("certs").arg(dir).arg("--config").arg(config);
    if let Some(node) = node {
        command.args(["--node", node]);
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn tls_of(port: u16) -> Option<Tls> {
    protected().iter().find(|(ports, _)| ports.contains(&port)).map(|(_, tls)| tls.clone())
}

/// The line of a request that shows the token, if the node at `port` asks for one.
pub(crate) fn token_line(port: u16) -> String {
    tls_of(port).map_or_else(String::new, |_| format!("authorization: Bearer {TOKEN}\r\n"))
}

/// Connects to the node at `port` for a caller that writes and reads bytes. If the node wants TLS,
/// a task between the two encrypts them.
pub(crate) fn connect(port: u16) -> TcpStream {
    connect_with(port, None)
}

/// Likewise, for a caller with a buffer of `receive_bytes` for what the node answers.
pub(crate) fn connect_with(port: u16, receive_bytes: Option<usize>) -> TcpStream {
    let open = |port: u16| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
        if let Some(bytes) = receive_bytes {
            socket.set_recv_buffer_size(bytes).unwrap();
            // The node's send buffer grows with the size of packets. With those of the loopback, a
            // slow node could not fill it before it disconnects a caller who does not read.
            socket.set_tcp_mss(ETHERNET_MSS).unwrap();
        }
        socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).unwrap();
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
        let dial = async || tokio::net::TcpStream::from_std(node.try_clone()?);
        match tls.connect("127.0.0.1", dial).await {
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

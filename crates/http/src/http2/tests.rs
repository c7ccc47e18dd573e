//! Tests of HTTP/2 connections, with a real server.

use std::future::pending;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::*;
use crate::body::{Body, json_bytes};
use crate::budget::{MemoryBudget, hold};
use crate::fixture::{Authority, FnService, LIMITS, RawConnection, Server, with_timeout};
use crate::{Address, TlsMode};

type Caller = SendRequest<Empty<Bytes>>;

async fn open(to: &Address) -> Caller {
    let stream = TcpStream::connect((&*to.host, to.port)).await.unwrap();
    let mut builder = Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(65_535);
    let (caller, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    caller
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    Request::get(format!("http://node{path}")).body(Empty::new()).unwrap()
}

/// Responds with the request's host. `/never` gets no response, and `/long` gets 8 MiB.
async fn handler(request: Request<Incoming>) -> Response<Body> {
    match request.uri().path() {
        "/never" => pending().await,
        "/long" => json_bytes(StatusCode::OK, vec![b' '; 8 << 20].into()),
        _ => json_bytes(StatusCode::OK, Bytes::copy_from_slice(request.headers()[HOST].as_bytes())),
    }
}

async fn text(response: Response<Incoming>) -> Vec<u8> {
    response.into_body().collect().await.unwrap().to_bytes().to_vec()
}

#[tokio::test]
async fn a_connection_forgets_its_ended_requests_and_ends_the_others() {
    let mut running = RequestTasks::default();
    let held = Arc::new(());
    let held_by_task = held.clone();
    running.spawn(async move {
        pending::<()>().await;
        drop(held_by_task);
    });
    for _ in 0..1000 {
        running.spawn(async {});
        task::yield_now().await;
    }
    assert!(running.0.len() < 16, "{} tasks are kept", running.0.len());
    assert_eq!(Arc::strong_count(&held), 2);
    drop(running);
    task::yield_now().await;
    assert_eq!(Arc::strong_count(&held), 1);
}

#[tokio::test]
async fn requests_do_not_wait_for_each_other_and_other_callers_get_their_protocol() {
    let server = Server::start(FnService(handler)).await;
    let mut caller = open(&server.address).await;
    let never = tokio::spawn(caller.send_request(get("/never")));
    let response = with_timeout(caller.send_request(get("/"))).await.unwrap();
    httpdate::parse_http_date(response.headers()[DATE].to_str().unwrap()).unwrap();
    assert_eq!(text(response).await, b"node\n");
    let long = with_timeout(caller.send_request(get("/long"))).await.unwrap();
    assert_eq!(with_timeout(text(long)).await.len(), (8 << 20) + 1);
    assert!(!never.is_finished());
    // The first bytes arrive one by one, and begin like the HTTP/2 preface.
    let mut raw = RawConnection::open(&server.address).await;
    for part in ["P", "O", "ST / HTTP/1.1\r\nhost: a\r\n\r\n"] {
        raw.write(part).await;
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(raw.read_response().await.1, "a");
    drop((caller, never, raw));
    server.stop().await;
}

#[tokio::test]
async fn a_connection_ends_when_it_is_idle_and_stays_while_it_has_a_request() {
    let header_read_timeout = Duration::from_millis(300);
    let limits = ServerLimits { header_read_timeout, ..LIMITS };
    let server = Server::start_with(limits, FnService(handler)).await;
    let (mut idle, mut busy) = (open(&server.address).await, open(&server.address).await);
    with_timeout(idle.send_request(get("/"))).await.unwrap();
    let never = tokio::spawn(busy.send_request(get("/never")));
    with_timeout(async {
        while !idle.is_closed() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert!(!busy.is_closed() && !never.is_finished());
    server.stop().await;
    assert!(with_timeout(never).await.unwrap().is_err());
}

#[tokio::test]
async fn only_the_unread_response_is_cancelled_unless_it_may_wait() {
    static PLAIN: MemoryBudget = MemoryBudget::new(1);
    const BYTES: usize = 1 << 20;
    let handler = |request: Request<Incoming>| async move {
        let (budget, may_wait) = match request.uri().path() {
            "/waits" => (None, Some(MayWait)),
            _ => (Some(&PLAIN), None),
        };
        let memory = budget.map(|budget| budget.try_take(1).unwrap());
        let mut response = Response::new(Body::full(hold(vec![0; BYTES].into(), memory)));
        if let Some(may_wait) = may_wait {
            response.extensions_mut().insert(may_wait);
        }
        response
    };
    let limits = ServerLimits { stall_timeout: Duration::from_millis(100), ..LIMITS };
    let server = Server::start_with(limits, FnService(handler)).await;
    let mut caller = open(&server.address).await;
    let mut unread = Vec::new();
    for path in ["/waits", "/plain"] {
        unread.push(with_timeout(caller.send_request(get(path))).await.unwrap());
    }

    // The memory of the `/plain` response is released when that response is cancelled.
    with_timeout(PLAIN.take(1)).await;

    let mut lengths = Vec::new();
    for response in unread {
        let body = with_timeout(response.into_body().collect()).await;
        lengths.push(body.ok().map(|it| it.to_bytes().len()));
    }
    assert_eq!(lengths, [Some(BYTES), None]);
    drop(caller);
    server.stop().await;
}

#[tokio::test]
async fn bodies_that_nobody_reads_yet_do_not_block_the_connection() {
    let server = Server::start(FnService(async |request: Request<Incoming>| {
        if request.uri().path() == "/never" {
            return pending().await;
        }
        let body = request.into_body().collect().await.unwrap().to_bytes();
        Response::new(Body::full(body.len().to_string()))
    }))
    .await;
    let stream = TcpStream::connect((&*server.address.host, server.address.port)).await.unwrap();
    let builder = Builder::new(TokioExecutor::new());
    let (mut caller, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let body = Bytes::from(vec![0; 1 << 20]);
    let mut post = |path: &str| {
        let request = Request::post(format!("http://node{path}"));
        caller.send_request(request.body(Body::full(body.clone())).unwrap())
    };
    let waiting: Vec<_> = (0..300).map(|_| post("/never")).collect();
    assert_eq!(text(with_timeout(post("/")).await.unwrap()).await, b"1048576");
    drop((waiting, caller));
    server.stop().await;
}

#[tokio::test]
async fn thousands_of_cancelled_requests_do_not_end_the_connection() {
    let cancelled = |stream| [frame(1, 4, stream, NEVER), frame(3, 0, stream, &[0, 0, 0, 8])];
    let frames = (0..5000).flat_map(|number| cancelled(2 * number + 1));
    assert_eq!(response_after(frames, 10_001, ROOT).await, b"a\n");
}

#[tokio::test]
async fn thousands_of_streams_with_errors_do_not_end_the_connection() {
    // These requests are invalid, because they have no `:scheme`.
    let frames = (0..2000).map(|number| frame(1, 5, 2 * number + 1, b"\x82\x84"));
    assert_eq!(response_after(frames, 4001, ROOT).await, b"a\n");
}

#[tokio::test]
async fn many_short_messages_that_nobody_reads_yet_do_not_end_the_connection() {
    let messages = (0..9000).map(|_| frame(0, 0, 1, b"\0\0\0\0\x02\x08\x07"));
    let frames = [frame(1, 4, 1, NEVER)].into_iter().chain(messages);
    assert_eq!(response_after(frames, 3, ROOT).await, b"a\n");
}

#[tokio::test]
async fn a_malformed_authority_is_replaced_in_the_table_of_headers_too() {
    for authority in ["http://127.0.0.1:2379", "#initially=[a:1;b:2]", "/run/etcd.sock"] {
        let length = u8::try_from(authority.len()).unwrap();
        let first = [b"\x82\x86\x04\x06/never\x41", &[length][..], authority.as_bytes()].concat();
        // The second request refers to the entry that the first one has made.
        let host = response_after([frame(1, 5, 1, &first)], 3, b"\x82\x86\x84\xbe").await;
        assert_eq!(host.trim_ascii_end(), vec![b'0'; authority.len()]);
    }
}

#[tokio::test]
async fn idle_connections_are_closed_for_new_callers() {
    let limits = ServerLimits { connections_max: 4, ..LIMITS };
    let server = Server::start_with(limits, FnService(handler)).await;
    let mut callers = Vec::new();
    for _ in 0..8 {
        let mut caller = open(&server.address).await;
        let response = with_timeout(caller.send_request(get("/"))).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        callers.push(caller);
        sleep(Duration::from_millis(250)).await;
    }
    assert!(callers[0].is_closed() && !callers[7].is_closed());
    server.stop().await;
}

#[tokio::test]
async fn with_tls_both_sides_agree_on_the_protocol() {
    let authority = Authority::new();
    let node = authority.certify(TlsMode::Required, Some(authority.issue("node", |_| {})));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    for (offered, chosen) in [(vec![ALPN_HTTP2.to_vec()], true), (Vec::new(), false)] {
        let accepted = async {
            let (stream, _) = listener.accept().await.unwrap();
            node.accept(stream, Duration::from_secs(5), true).await.unwrap()
        };
        let client = authority.client(offered);
        let connected = async {
            let stream = TcpStream::connect(address).await.unwrap();
            let name = "node".try_into().unwrap();
            tokio_rustls::TlsConnector::from(client).connect(name, stream).await.unwrap()
        };
        let (stream, mut caller) = tokio::join!(accepted, connected);
        assert_eq!(stream.is_http2(), chosen);
        drop(stream);
        drop(with_timeout(caller.read(&mut [0])).await);
    }
}

/// The headers of `GET /` and `GET /never` for the host `a`, in HPACK.
const ROOT: &[u8] = b"\x82\x86\x84\x01\x01a";
const NEVER: &[u8] = b"\x82\x86\x04\x06/never\x01\x01a";

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let [.., a, b, c] = content.len().to_be_bytes();
    [&[a, b, c, kind, flags], &stream.to_be_bytes()[..], content].concat()
}

/// Sends `frames` all at once, and then a request with these `headers`. Returns the body of the
/// response to that request.
async fn response_after(
    frames: impl IntoIterator<Item = Vec<u8>>,
    stream: u32,
    headers: &[u8],
) -> Vec<u8> {
    let server = Server::start(FnService(handler)).await;
    let mut raw = RawConnection::open(&server.address).await;
    let mut bytes = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    bytes.extend(frames.into_iter().flatten().chain(frame(1, 5, stream, headers)));
    raw.write(bytes).await;
    let response = loop {
        let mut head = [0; 9];
        with_timeout(raw.0.read_exact(&mut head)).await.unwrap();
        let mut content = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        with_timeout(raw.0.read_exact(&mut content)).await.unwrap();
        assert_ne!(head[3], 7, "GOAWAY: {}", String::from_utf8_lossy(&content));
        if head[3] == 0 && head[5..] == stream.to_be_bytes() {
            break content;
        }
    };
    drop(raw);
    server.stop().await;
    response
}

//! Tests the client against servers on the loopback interface.

use std::assert_matches;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};

use http_body_util::BodyExt;
use hyper::header::EXPECT;
use tower_service::Service as _;

use super::*;
use crate::TlsMode;
use crate::fixture::{Authority, FnService, Server, TIMEOUT, with_timeout};

const LIMITS: ClientLimits = ClientLimits {
    connect_timeout: Duration::from_secs(1),
    idle_timeout: Duration::from_secs(5),
    idle_per_node_max: 4,
    answer_bytes_max: 64,
};

#[tokio::test]
async fn a_response_is_read_completely_whatever_its_status() {
    let server = Server::start(FnService(async |request: Request<Incoming>| {
        let path = request.uri().to_string();
        let read = request.into_body().collect().await.unwrap().to_bytes();
        let text = format!("{path} {}", String::from_utf8_lossy(&read));
        body::json_bytes(StatusCode::CONFLICT, text.into())
    }))
    .await;
    let client = HttpClient::new(&LIMITS);
    let json = Bytes::from_static(b"[1]");
    let reply = client.post_json(&server.address, "/a?b=c", json, TIMEOUT).await.unwrap();
    assert_eq!((reply.status, &*reply.body), (StatusCode::CONFLICT, &b"/a?b=c [1]\n"[..]));
    assert_eq!(reply.headers[CONTENT_TYPE], "application/json");
    assert_eq!(client.get(&server.address, "/", TIMEOUT).await.unwrap().body, "/ \n");
    server.stop().await;
}

#[tokio::test]
async fn with_expect_continue_a_body_is_sent_only_if_the_server_reads_it() {
    let server = Server::start(FnService(async |request: Request<Incoming>| {
        if request.uri().path() == "/refuse" {
            return body::json_bytes(StatusCode::PAYLOAD_TOO_LARGE, "no".into());
        }
        let read = request.into_body().collect().await.unwrap().to_bytes();
        body::json_bytes(StatusCode::OK, read.len().to_string().into())
    }))
    .await;
    let client = HttpClient::new(&LIMITS);
    let bytes = Bytes::from(vec![0; 20_000_000]);
    for (path, response) in [("/refuse", "no\n"), ("/read", "20000000\n")] {
        let request = Request::put("/").header(EXPECT, CONTINUE);
        let request = request.body(Full::new(bytes.clone())).unwrap();
        let reply = client.call(&server.address, path, request, TIMEOUT).await.unwrap();
        assert_eq!(reply.body, response);
    }
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn without_tls_a_name_may_take_long_to_look_up() {
    let server = Server::start(FnService(async |_| Response::new(Body::full("")))).await;
    let mut connector = Connector {
        alias: Arc::new(|_| None),
        tls: Tls::default(),
        resolver: &RESOLVER,
        // Every lookup takes longer than this, so the test fails if the timeout covers the lookup.
        timeout: Duration::ZERO,
    };
    let to = Address::new("localhost", server.address.port);
    drop(with_timeout(connector.call(build_uri(Scheme::HTTP, &to, "/").unwrap())).await.unwrap());
    server.stop().await;
}

#[tokio::test]
async fn a_connection_is_not_reused_after_its_host_has_moved() {
    /// The last byte of the host's loopback address, or 0 while the name does not exist.
    static LAST_BYTE: AtomicU8 = AtomicU8::new(1);
    static MOVING: Resolver = Resolver::with_lookup(|_| match LAST_BYTE.load(Ordering::Relaxed) {
        0 => Err("no such name".to_owned()),
        byte => Ok(vec![([127, 0, 0, byte], 0).into()]),
    });
    let named =
        |name: &'static str| FnService(move |_| async move { Response::new(Body::full(name)) });
    let old = Server::start(named("old")).await;
    let listener = crate::bind(&Address::new("127.0.0.2", old.address.port)).await.unwrap();
    let new = Server::start_on(listener, || crate::fixture::LIMITS, named("new"));
    let connector = Connector {
        alias: Arc::new(|_| None),
        tls: Tls::default(),
        resolver: &MOVING,
        timeout: TIMEOUT,
    };
    let client = HttpClient::with_connector(&LIMITS, connector);
    let to = Address::new("m2.test", old.address.port);
    let call = async || {
        // Give the previous connection time to return to the idle pool.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let response = client.open(&to, "/", Request::default()).await.map_err(|it| it.error);
        let response = response.unwrap();
        let local = response.extensions().get::<HttpInfo>().unwrap().local_addr();
        (response.into_body().collect().await.unwrap().to_bytes(), local)
    };

    // The name disappears, and another machine responds at the address that is kept.
    MOVING.resolve(&to.host, 0).await.unwrap();
    LAST_BYTE.store(0, Ordering::Relaxed);
    assert_eq!(call().await.0, "old");
    LAST_BYTE.store(2, Ordering::Relaxed);

    with_timeout(async { while call().await.0 == "old" {} }).await;
    assert_eq!(call().await, call().await, "the connection to the new address is reused");
    drop(client);
    old.stop().await;
    new.stop().await;
}

#[tokio::test]
async fn a_connection_without_tls_is_not_used_once_tls_is_required() {
    let server = Server::start(FnService(async |_| Response::new(Body::full("")))).await;
    let authority = Authority::new();
    let tls = Tls::default();
    let client = HttpClient::with_tls(&LIMITS, tls.clone());
    tls.set(Some(authority.certify(TlsMode::Optional, None)));
    client.get(&server.address, "/", TIMEOUT).await.unwrap();
    // Give the connection time to return to the idle pool.
    tokio::time::sleep(Duration::from_millis(20)).await;
    tls.set(Some(authority.certify(TlsMode::Required, None)));
    let error = client.get(&server.address, "/", TIMEOUT).await.unwrap_err();
    assert!(error.to_string().ends_with("it does not speak TLS"), "{error}");
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn a_refused_connection_means_that_nothing_was_sent() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed_port = Address::from(listener.local_addr().unwrap());
    drop(listener);
    let error = HttpClient::new(&LIMITS).get(&closed_port, "/", TIMEOUT).await.unwrap_err();
    assert_matches!(error, ClientError::NotSent { .. });
    assert!(error.is_certainly_not_sent());
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn a_connection_that_breaks_after_the_request_leaves_it_in_doubt() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        stream.readable().await.unwrap();
    });
    let error = HttpClient::new(&LIMITS).get(&address, "/", TIMEOUT).await.unwrap_err();
    assert_matches!(error, ClientError::Broken { .. });
    assert!(!error.is_certainly_not_sent());
}

#[tokio::test]
async fn a_late_or_oversized_response_is_an_error() {
    let server = Server::start(FnService(async |request: Request<Incoming>| {
        if request.uri().path() == "/late" {
            std::future::pending::<()>().await;
        }
        Response::new(Body::full(vec![b'x'; 65]))
    }))
    .await;
    let client = HttpClient::new(&LIMITS);
    let soon = Duration::from_millis(20);
    let error = client.get(&server.address, "/late", soon).await.unwrap_err();
    assert_matches!(error, ClientError::Timeout { .. });
    let error = client.get(&server.address, "/", TIMEOUT).await.unwrap_err();
    assert_matches!(error, ClientError::TooLarge { bytes_max: 64, .. });
    drop(client);
    server.stop().await;
}

#[tokio::test]
async fn a_proxied_response_is_forwarded_as_it_arrives() {
    let (mut sender, _, body) = Body::channel(1);
    let body = Mutex::new(Some(body));
    let server = Server::start(FnService(move |_| {
        let body = body.lock().unwrap().take().unwrap();
        async { Response::new(body) }
    }))
    .await;
    let client = HttpClient::new(&LIMITS);
    let request = Request::new(Full::default());
    let mut response = client.proxy(&server.address, "/", request, TIMEOUT).await.unwrap();
    assert!(!response.headers().contains_key(TRANSFER_ENCODING));
    for text in ["one", "two"] {
        sender.send_data(text.into()).await.unwrap();
        let frame = with_timeout(response.body_mut().frame()).await.unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), text);
    }
    drop(sender);
    assert!(with_timeout(response.body_mut().frame()).await.is_none());
    server.stop().await;
}

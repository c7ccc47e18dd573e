//! Tests the server with callers that write raw bytes.

use std::future::pending;
use std::io::Write as _;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering;
use std::time::Instant;
use std::time::SystemTime;

use futures_util::FutureExt as _;
use hyper::StatusCode;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::connection::LAST_REQUEST_WAIT_AFTER_CERT_EXPIRY;
use super::handshake::{
    HANDSHAKE_TIMEOUT, TLS_HANDSHAKE_FIRST_BYTE, detect_protocol_and_handshake,
};
use super::*;
use crate::address::Address;
use crate::bind;
use crate::fixture::{Authority, FnService, LIMITS, RawConnection, Server, TIMEOUT, with_timeout};
use crate::stream::Stream;
use crate::tls::Pem;
use crate::tls::{Certificates, TlsMode};

const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";

fn ok() -> Response<Body> {
    crate::body::json_bytes(StatusCode::OK, "{}".into())
}

#[tokio::test]
async fn a_connection_serves_one_request_after_the_other() {
    let server = Server::start(FnService(async |_| ok())).await;
    let mut raw = RawConnection::open(&server.address).await;
    for _ in 0..3 {
        raw.write(GET).await;
        assert_eq!(raw.read_response().await.1, "{}");
    }
    raw.write("HEAD / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    let head = raw.read_to_end().await;
    assert!(head.contains("content-length: 3\r\n") && head.ends_with("\r\n\r\n"), "{head}");
    server.stop().await;
}

#[tokio::test]
async fn a_caller_that_does_not_read_its_response_is_disconnected() {
    let stall_timeout = Duration::from_millis(500);
    let limits = ServerLimits { connections_max: 1, stall_timeout, ..LIMITS };
    let handler = FnService(async |request: Request<Incoming>| match request.uri().path() {
        // More than the buffers of both sockets hold.
        "/long" => crate::body::json_bytes(StatusCode::OK, vec![b' '; 64 << 20].into()),
        _ => ok(),
    });
    let server = Server::start_with(limits, handler).await;
    let mut silent = RawConnection::open(&server.address).await;
    silent.write("GET /long HTTP/1.1\r\nhost: a\r\n\r\n").await;
    with_timeout(async {
        loop {
            let mut next = RawConnection::open(&server.address).await;
            next.write(GET).await;
            if next.read_response().await.0.starts_with("HTTP/1.1 200 ") {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    drop(silent);
    server.stop().await;
}

#[tokio::test]
async fn a_connection_above_the_limit_gets_503_and_the_others_continue() {
    let limits = ServerLimits { connections_max: 1, ..LIMITS };
    let server = Server::start_with(limits, FnService(async |_| ok())).await;
    let mut first = RawConnection::open(&server.address).await;
    first.write(GET).await;
    first.read_response().await;
    let mut second = RawConnection::open(&server.address).await;
    second.write(GET).await;
    let response = second.read_to_end().await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert!(response.contains("all 1 connections of this node are in use"), "{response}");
    first.write(GET).await;
    assert_eq!(first.read_response().await.1, "{}");
    server.stop().await;
}

#[tokio::test]
async fn a_limit_that_changes_holds_for_the_next_connection() {
    let connections_max = Arc::new(AtomicUsize::new(1));
    let current = Arc::clone(&connections_max);
    let limits =
        move || ServerLimits { connections_max: current.load(Ordering::Relaxed), ..LIMITS };
    let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
    let server = Server::start_on(listener, limits, FnService(async |_| ok()));
    let status = async || {
        let mut raw = RawConnection::open(&server.address).await;
        raw.write(GET).await;
        let (head, _) = raw.read_response().await;
        (head.starts_with("HTTP/1.1 200 "), raw)
    };
    let (first_is_served, _first) = status().await;
    let (second_is_served, _) = status().await;
    assert!(first_is_served && !second_is_served);
    connections_max.store(2, Ordering::Relaxed);
    let (third_is_served, _third) = status().await;
    assert!(third_is_served);
    connections_max.store(1, Ordering::Relaxed);
    assert!(!status().await.0);
    server.stop().await;
}

#[tokio::test]
async fn idle_connections_are_closed_for_new_callers() {
    let limits = ServerLimits { connections_max: 4, ..LIMITS };
    let server = Server::start_with(limits, FnService(async |_| ok())).await;
    let served_connection = async || {
        let mut raw = RawConnection::open(&server.address).await;
        raw.write(GET).await;
        assert_eq!(raw.read_response().await.1, "{}");
        raw
    };
    let mut silent = Vec::new();
    // This caller keeps sending requests, and is never evicted.
    let mut regular = served_connection().await;
    for _ in 0..10 {
        for _ in 0..4 {
            silent.push(RawConnection::open(&server.address).await);
        }
        drop(served_connection().await);
        regular.write(GET).await;
        assert_eq!(regular.read_response().await.1, "{}");
    }
    // Connections that are idle after a response are evicted a little later.
    for _ in 0..6 {
        silent.push(served_connection().await);
        sleep(Duration::from_millis(250)).await;
    }
    // A caller that has sent only half a request is evicted too.
    let mut half = RawConnection::open(&server.address).await;
    half.write("GET / HTTP/1.1\r\n").await;
    for _ in 0..4 {
        drop(served_connection().await);
        silent.push(RawConnection::open(&server.address).await);
    }
    let began = Instant::now();
    assert_eq!(half.read_to_end().await, "");
    assert!(began.elapsed() < limits.header_read_timeout / 2);
    server.stop().await;
}

#[tokio::test]
async fn a_lower_limit_ends_the_connections_that_wait_for_a_request() {
    let connections_max = Arc::new(AtomicUsize::new(100));
    let current = Arc::clone(&connections_max);
    let limits =
        move || ServerLimits { connections_max: current.load(Ordering::Relaxed), ..LIMITS };
    let (entered, resume) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (enter, wait) = (Arc::clone(&entered), Arc::clone(&resume));
    let handler = FnService(move |request: Request<Incoming>| {
        let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
        async move {
            if request.uri().path() == "/late" {
                enter.notify_one();
                wait.notified().await;
            }
            ok()
        }
    });
    let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
    let server = Server::start_on(listener, limits, handler);
    let mut busy = RawConnection::open(&server.address).await;
    busy.write("GET /late HTTP/1.1\r\nhost: a\r\n\r\n").await;
    with_timeout(entered.notified()).await;
    let mut idle = Vec::new();
    for _ in 0..9 {
        let mut raw = RawConnection::open(&server.address).await;
        raw.write(GET).await;
        assert_eq!(raw.read_response().await.1, "{}");
        idle.push(raw);
    }
    connections_max.store(4, Ordering::Relaxed);
    // One of the four slots stays free, and one is busy.
    for raw in idle.iter_mut().take(7) {
        assert_eq!(raw.read_to_end().await, "");
    }
    resume.notify_one();
    assert_eq!(busy.read_response().await.1, "{}");
    for raw in idle.iter_mut().skip(7) {
        raw.write(GET).await;
        assert_eq!(raw.read_response().await.1, "{}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_peer_may_open_a_link_above_the_limit() {
    let limits = ServerLimits { connections_max: 0, ..LIMITS };
    let server = Server::start_with(limits, FnService(async |_| ok())).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write("GET /peer HTTP/1.1\r\nhost: a\r\nupgrade: paxosd/1\r\n\r\n").await;
    assert!(raw.read_response().await.0.starts_with("HTTP/1.1 200 "));
    server.stop().await;
}

#[tokio::test]
async fn a_request_in_flight_is_answered_after_the_shutdown_began() {
    let (entered, resume) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (enter, wait) = (Arc::clone(&entered), Arc::clone(&resume));
    let server = Server::start(FnService(move |_| {
        let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
        async move {
            enter.notify_one();
            wait.notified().await;
            ok()
        }
    }))
    .await;
    let mut idle = RawConnection::open(&server.address).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write(GET).await;
    with_timeout(entered.notified()).await;
    server.shutdown.cancel();
    assert_eq!(idle.read_to_end().await, "");
    resume.notify_one();
    let response = raw.read_to_end().await;
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("{}\n"), "{response}");
    server.stop().await;
}

#[tokio::test]
async fn a_request_on_its_way_at_the_shutdown_is_answered_and_ends_the_connection() {
    let server = Server::start(FnService(|_| async { ok() })).await;
    let mut used = RawConnection::open(&server.address).await;
    used.write(GET).await;
    used.read_response().await;
    // The test does not yield, so the server cannot accept this connection before the shutdown.
    let Address { host, port } = &server.address;
    let mut waiting = std::net::TcpStream::connect((host.as_str(), *port)).unwrap();
    server.shutdown.cancel();
    sleep(Duration::from_millis(20)).await;
    used.write(GET).await;
    waiting.write_all(GET.as_bytes()).unwrap();
    let first = used.read_to_end().await;
    server.stop().await;
    for response in [first, io::read_to_string(waiting).unwrap()] {
        assert!(
            response.contains("HTTP/1.1 200 ") && response.contains("connection: close"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_request_that_does_not_end_is_cut_when_its_time_is_up() {
    let limits = ServerLimits { drain_timeout: Duration::from_millis(20), ..LIMITS };
    let entered = Arc::new(Notify::new());
    let enter = Arc::clone(&entered);
    let server = Server::start_with(
        limits,
        FnService(move |_| {
            enter.notify_one();
            pending()
        }),
    )
    .await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write(GET).await;
    with_timeout(entered.notified()).await;
    server.stop().await;
    assert_eq!(raw.read_to_end().await, "");
}

#[tokio::test]
async fn idle_connections_above_the_limit_keep_no_peer_out() {
    let limits = ServerLimits { connections_max: 0, ..LIMITS };
    let server = Server::start_with(limits, FnService(async |_| ok())).await;
    let mut idle = Vec::new();
    for _ in 0..2 * REFUSALS_MAX {
        idle.push(RawConnection::open(&server.address).await);
    }
    let mut peer = RawConnection::open(&server.address).await;
    peer.write("GET /peer HTTP/1.1\r\nhost: a\r\nupgrade: paxosd/1\r\n\r\n").await;
    assert!(peer.read_response().await.0.starts_with("HTTP/1.1 200 "));
    // The oldest connection was closed to make space for newer ones.
    assert_eq!(idle.remove(0).read_to_end().await, "");
    let mut caller = RawConnection::open(&server.address).await;
    caller.write("GET / HTTP/1.1\r\nhost: a\r\nupgrade: h2c\r\n\r\n").await;
    assert!(caller.read_to_end().await.starts_with("HTTP/1.1 503 "));
    server.stop().await;
}

/// A service with certificates.
struct Encrypted<S>(Tls, Arc<S>);

impl<S: Service> Service for Encrypted<S> {
    async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        Arc::clone(&self.1).call(request).await
    }

    fn tls(&self) -> Tls {
        self.0.clone()
    }
}

/// Returns the TLS settings of a process with these `certificates`.
fn tls_with(certificates: &Arc<Certificates>) -> Tls {
    let tls = Tls::default();
    tls.set(Some(Arc::clone(certificates)));
    tls
}

/// Opens a connection with TLS.
async fn encrypted(authority: &Authority, to: &Address) -> Stream {
    let tls = tls_with(&authority.certify(TlsMode::Required, None));
    tls.connect("node", || TcpStream::connect((&*to.host, to.port))).await.unwrap()
}

#[tokio::test]
async fn half_a_handshake_keeps_no_slot_that_others_need() {
    let authority = Authority::new();
    let own = authority.issue("node", |_| {});
    let certificates = authority.certify(TlsMode::Optional, Some(own));
    let limits = ServerLimits { connections_max: 2, ..LIMITS };
    let service = Encrypted(tls_with(&certificates), Arc::new(FnService(async |_| ok())));
    let server = Server::start_with(limits, service).await;
    let mut half = RawConnection::open(&server.address).await;
    half.write([TLS_HANDSHAKE_FIRST_BYTE]).await;
    sleep(Duration::from_millis(50)).await;
    let began = Instant::now();
    let _other = RawConnection::open(&server.address).await;
    assert_eq!(half.read_to_end().await, "");
    assert!(began.elapsed() < HANDSHAKE_TIMEOUT / 2, "{:?}", began.elapsed());
    server.stop().await;
}

#[tokio::test]
async fn a_caller_who_completes_the_handshake_keeps_the_slot() {
    let authority = Authority::new();
    let own = authority.issue("node", |_| {});
    let certificates = authority.certify(TlsMode::Optional, Some(own));
    let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    let slots = ConnectionSlots::default();
    let slot = slots.take(1).unwrap();
    let activity = slot.activity();
    let accepted = async {
        let (stream, _) = listener.accept().await.unwrap();
        stream.peek(&mut [0]).await.unwrap();
        let others = async {
            loop {
                slots.evict_idle(0);
                yield_now().await;
            }
        };
        tokio::select! {
        opened = detect_protocol_and_handshake(
            stream, Some(&certificates), true, &activity, TIMEOUT,
        ) => opened,
            () = others => None,
        }
    };
    let (_caller, opened) = tokio::join!(encrypted(&authority, &address), accepted);
    assert!(opened.is_some());
    assert!(
        tokio::time::timeout(Duration::ZERO, activity.until_evicted()).await.is_err(),
        "it is evicted"
    );
}

#[tokio::test]
async fn no_request_fails_when_a_certificate_expires() {
    let authority = Authority::new();
    let own = authority.issue("node", |params| {
        params.not_after = (SystemTime::now() + Duration::from_secs(3)).into();
    });
    let certificates = authority.certify(TlsMode::Required, Some(own));
    let (entered, resume) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (enter, wait) = (Arc::clone(&entered), Arc::clone(&resume));
    let handler = FnService(move |request: Request<Incoming>| {
        let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
        async move {
            if request.uri().path() == "/late" {
                enter.notify_one();
                wait.notified().await;
            }
            ok()
        }
    });
    let limits = ServerLimits { drain_timeout: Duration::from_millis(20), ..LIMITS };
    let service = Encrypted(tls_with(&certificates), Arc::new(handler));
    let server = Server::start_with(limits, service).await;
    let mut idle = RawConnection(encrypted(&authority, &server.address).await);
    let mut busy = RawConnection(encrypted(&authority, &server.address).await);
    idle.write(GET).await;
    assert!(!idle.read_response().await.0.contains("connection: close"));
    busy.write("GET /late HTTP/1.1\r\nhost: a\r\n\r\n").await;
    with_timeout(entered.notified()).await;
    sleep(certificates.own().unwrap().left() + Duration::from_millis(100)).await;
    idle.write(GET).await;
    let (head, body) = idle.read_response().await;
    assert!(head.contains("connection: close\r\n") && body == "{}", "{head}{body}");
    assert_eq!(idle.read_to_end().await, "");
    resume.notify_one();
    assert_eq!(busy.read_response().await.1, "{}");
    server.stop().await;
}

#[tokio::test]
async fn connections_end_when_the_authority_of_the_caller_is_removed() {
    let (old, new) = (Authority::new(), Authority::new());
    let certified = |authorities: String| {
        let own = Some(new.issue("node", |_| {}));
        Some(Arc::new(
            Certificates::read(Pem {
                mode: TlsMode::Required,
                authorities,
                client_authorities: None,
                own,
            })
            .unwrap(),
        ))
    };
    let tls = Tls::default();
    tls.set(certified(format!("{}{}", old.pem, new.pem)));
    let handler = Arc::new(FnService(async |_| ok()));
    let server = Server::start(Encrypted(tls.clone(), handler)).await;
    let open = async |authority: &Authority| {
        let own = Some(authority.issue("other", |_| {}));
        let pem = Pem {
            mode: TlsMode::Required,
            authorities: new.pem.clone(),
            client_authorities: None,
            own,
        };
        let tls = tls_with(&Arc::new(Certificates::read(pem).unwrap()));
        let to = &server.address;
        let mut raw = RawConnection(
            tls.connect("node", || TcpStream::connect((&*to.host, to.port))).await.unwrap(),
        );
        raw.write(GET).await;
        assert!(!raw.read_response().await.0.contains("connection: close"));
        raw
    };
    let (mut idle, mut asking, mut newer) = (open(&old).await, open(&old).await, open(&new).await);
    tls.set(certified(new.pem.clone()));
    sleep(LAST_REQUEST_WAIT_AFTER_CERT_EXPIRY / 10).await;
    asking.write(GET).await;
    assert!(asking.read_response().await.0.contains("connection: close"));
    assert_eq!(asking.read_to_end().await, "");
    assert_eq!(idle.read_to_end().await, "");
    newer.write(GET).await;
    assert!(!newer.read_response().await.0.contains("connection: close"));
    server.stop().await;
}

#[tokio::test]
async fn a_request_must_have_one_host_header() {
    let server = Server::start(FnService(async |_| ok())).await;
    let mut raw = RawConnection::open(&server.address).await;
    for (request, status) in [
        ("GET / HTTP/1.1\r\n\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n\r\n", "400"),
        ("GET / HTTP/1.1\r\nhost:\r\n\r\n", "200"),
        ("GET / HTTP/1.0\r\n\r\n", "200"),
    ] {
        raw.write(request).await;
        let (head, body) = raw.read_response().await;
        assert_eq!(head.split(' ').nth(1), Some(status), "{request}: {body}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_connection_may_idle_for_the_idle_timeout_after_each_request() {
    let idle_timeout = Duration::from_millis(300);
    let server = Server::start_with(
        ServerLimits { header_read_timeout: idle_timeout, ..LIMITS },
        FnService(async |_| ok()),
    )
    .await;
    let mut raw = RawConnection::open(&server.address).await;
    let asked = Instant::now();
    raw.write(GET).await;
    assert_eq!(raw.read_response().await.1, "{}");
    assert_eq!(raw.read_to_end().await, "");
    assert!(asked.elapsed() >= idle_timeout, "{} ms", asked.elapsed().as_millis());
    server.stop().await;
}

#[tokio::test]
async fn a_header_that_does_not_arrive_ends_the_connection() {
    let limits = ServerLimits { header_read_timeout: Duration::from_millis(20), ..LIMITS };
    let server = Server::start_with(limits, FnService(async |_| ok())).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write("GET / HTTP/1.1\r\nhost:").await;
    raw.read_to_end().await;
    server.stop().await;
}

#[tokio::test]
async fn a_caller_with_a_slow_handshake_may_send_a_mebibyte_at_once() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let authority = Authority::new();
    let tls = Tls::default();
    let own = authority.issue("node", |_| {});
    tls.set(Some(authority.certify(TlsMode::Required, Some(own))));
    let server = Server::start(Encrypted(tls, Arc::new(FnService(async |_| ok())))).await;
    let stream = TcpStream::connect((&*server.address.host, server.address.port)).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(authority.client(vec![b"h2".to_vec()]));
    let mut connecting = connector.connect("node".try_into().unwrap(), stream);
    // This poll sends the first handshake message. The server runs on this thread, so it cannot
    // have replied yet.
    assert!((&mut connecting).now_or_never().is_none());
    sleep(Duration::from_millis(100)).await;
    let mut caller = connecting.await.unwrap();
    caller.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();

    let mut head = [0; 9];
    with_timeout(caller.read_exact(&mut head)).await.unwrap();
    let mut settings = vec![0; head[2].into()];
    caller.read_exact(&mut settings).await.unwrap();
    let window = settings.chunks(6).find_map(|it| it.strip_prefix(&[0, 4])).unwrap();
    assert_eq!(window, (1_u32 << 20).to_be_bytes());
    drop(caller);
    server.stop().await;
}

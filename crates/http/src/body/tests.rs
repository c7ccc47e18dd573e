//! Tests how bodies are read, limited and written.

use http_body_util::BodyExt as _;
use hyper::Method;
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::collect::{MemoryWaitPolicy, acquire_permit, collect_with_budget};
use super::request::read_with_budget;
use super::response::charge_response_to_budget;
use super::*;
use crate::budget::{Budgets, MemoryBudget};
use crate::fixture::{FnService, RawConnection, Server, with_timeout};

const LIMIT: BodyLimit =
    BodyLimit { name: "limits.body_bytes", bytes_max: 16, read_timeout: Duration::from_secs(5) };

async fn echo(limit: BodyLimit) -> Server {
    Server::start(FnService(move |mut request: Request<Incoming>| async move {
        match read_json(&mut request, &limit).await {
            Ok(bytes) => json_bytes(StatusCode::OK, bytes),
            Err(problem) => problem.into_response(),
        }
    }))
    .await
}

fn post(headers: &str, body: &str) -> String {
    format!("{} / HTTP/1.1\r\nhost: a\r\n{headers}\r\n\r\n{body}", Method::POST)
}

#[tokio::test]
async fn a_declared_size_over_the_limit_is_refused_and_the_connection_goes_on() {
    let server = echo(LIMIT).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write(post("content-length: 17", "01234567890123456")).await;
    let (head, body) = raw.read_response().await;
    assert!(head.starts_with("HTTP/1.1 413 "), "{head}");
    assert!(head.contains("content-type: application/problem+json"), "{head}");
    assert!(body.contains(r#""detail":"the body has 17 bytes; limits.body_bytes allows 16""#));
    raw.write(post("content-length: 2", "{}")).await;
    assert!(raw.read_response().await.0.starts_with("HTTP/1.1 200 "));
    server.stop().await;
}

#[tokio::test]
async fn a_far_too_large_declared_size_is_refused_before_the_body_is_sent() {
    let server = echo(LIMIT).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write(post("content-length: 99999999\r\nexpect: 100-continue", "")).await;
    let response = raw.read_to_end().await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    assert!(response.contains(r#""size_bytes":99999999"#), "{response}");
    server.stop().await;
}

#[tokio::test]
async fn a_stream_over_the_limit_is_refused_late_and_the_connection_goes_on() {
    let server = echo(LIMIT).await;
    let mut raw = RawConnection::open(&server.address).await;
    let chunks = "a\r\n0123456789\r\na\r\n0123456789\r\n0\r\n\r\n";
    raw.write(post("transfer-encoding: chunked", chunks)).await;
    let (head, body) = raw.read_response().await;
    assert!(head.starts_with("HTTP/1.1 413 "), "{head}");
    assert!(body.contains(r#""size_bytes":20"#), "{body}");
    raw.write(post("transfer-encoding: chunked", "2\r\n{}\r\n0\r\n\r\n")).await;
    assert_eq!(raw.read_response().await.1, "{}");
    server.stop().await;
}

#[tokio::test]
async fn a_body_that_does_not_arrive_is_given_up() {
    let server = echo(BodyLimit { read_timeout: Duration::from_millis(20), ..LIMIT }).await;
    let mut raw = RawConnection::open(&server.address).await;
    raw.write(post("content-length: 9", "1")).await;
    assert!(raw.read_response().await.0.starts_with("HTTP/1.1 408 "));
    server.stop().await;
}

fn budget(bytes_max: usize) -> &'static MemoryBudget {
    Box::leak(Box::new(MemoryBudget::new(bytes_max)))
}

#[tokio::test]
async fn bodies_stay_within_their_memory_and_further_ones_get_429() {
    let budget = budget(64 << 20);
    let read = async |bytes| {
        let limit = BodyLimit { bytes_max: 100 << 20, ..LIMIT };
        let mut request = Request::new(Full::from(vec![b'1'; bytes]));
        let wait =
            MemoryWaitPolicy { timeout: Duration::from_millis(20), waiting_bodies_budget: None };
        read_with_budget(budget, wait, &mut request, &limit).await
    };
    let first = read(60 << 20).await.unwrap();
    let refused = read(8 << 20).await.unwrap_err();
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    assert!(refused.into_response().headers().contains_key("retry-after"));
    assert!(read(UNBUDGETED_BYTES_MAX).await.is_ok());
    // Any slice of the body keeps the whole permit.
    let part = first.slice(..1);
    drop(first);
    assert!(read(8 << 20).await.is_err());
    drop(part);
    // A body that is longer than the whole budget can still be read.
    drop(read(80 << 20).await.unwrap());
    assert_eq!(budget.used_bytes(), 0);
}

#[tokio::test]
async fn a_body_is_refused_at_once_if_too_many_wait_for_memory() {
    static BUDGET: MemoryBudget = MemoryBudget::new(1);
    static QUEUE: MemoryBudget = MemoryBudget::new(1);
    let take = || {
        acquire_permit(
            &BUDGET,
            MemoryWaitPolicy { waiting_bodies_budget: Some(&QUEUE), ..MemoryWaitPolicy::FOREVER },
            1,
        )
    };
    let first = take().await.unwrap();
    let third = async move {
        assert!(take().await.is_none());
        drop(first);
    };
    let (second, ()) = with_timeout(async { tokio::join!(take(), third) }).await;
    assert!(second.is_some());
    assert_eq!(QUEUE.used_bytes(), 0);
}

#[tokio::test]
async fn long_bodies_do_not_use_the_memory_of_short_ones() {
    let long = &Budgets::of_process().long_requests;
    let _all = long.take(long.bytes_max()).await;
    let limit = BodyLimit { bytes_max: 1 << 20, ..LIMIT };
    let mut request = Request::new(Full::from(vec![b'1'; 100 << 10]));
    assert_eq!(with_timeout(read(&mut request, &limit)).await.unwrap().len(), 100 << 10);
}

#[tokio::test]
async fn a_body_of_unknown_length_releases_the_memory_that_it_does_not_need() {
    let budget = budget(64 << 20);
    let (mut sender, mut body) = http_body_util::Channel::<Bytes, BodyError>::new(4);
    for _ in 0..2 {
        sender.send_data(Bytes::from(vec![b'1'; UNBUDGETED_BYTES_MAX])).await.unwrap();
    }
    drop(sender);
    let collected =
        collect_with_budget(budget, MemoryWaitPolicy::FOREVER, None, &mut body, 8 << 20).await;
    let (bytes, permit) = collected.ok().flatten().unwrap();
    assert_eq!(bytes.len(), 2 * UNBUDGETED_BYTES_MAX);
    assert_eq!(permit.unwrap().bytes(), bytes.len());
}

#[tokio::test]
async fn unread_long_responses_block_further_long_ones_but_not_short_ones() {
    let budget = budget(2 * UNBUDGETED_BYTES_MAX);
    let respond = |bytes| {
        charge_response_to_budget(budget, json_bytes(StatusCode::OK, vec![b'1'; bytes].into()))
    };
    let long = respond(2 * UNBUDGETED_BYTES_MAX);
    assert_eq!(long.status(), StatusCode::OK);
    assert_eq!(respond(UNBUDGETED_BYTES_MAX + 1).status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(respond(UNBUDGETED_BYTES_MAX / 2).status(), StatusCode::OK);
    let taken = long.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(taken.trim_ascii_end().len(), 2 * UNBUDGETED_BYTES_MAX);
    drop(taken);
    assert_eq!(respond(UNBUDGETED_BYTES_MAX + 1).status(), StatusCode::OK);
}

#[tokio::test]
async fn a_form_is_415_with_a_hint_for_curl() {
    let server = echo(LIMIT).await;
    let mut raw = RawConnection::open(&server.address).await;
    let form = "content-type: application/x-www-form-urlencoded\r\ncontent-length: 2";
    raw.write(post(form, "{}")).await;
    let (head, body) = raw.read_response().await;
    assert!(head.starts_with("HTTP/1.1 415 "), "{head}");
    assert_eq!(
        body,
        concat!(
            r#"{"ok":false,"type":"urn:paxosd:problem:unsupported-media-type","#,
            r#""title":"Unsupported media type","status":415,"#,
            r#""detail":"the body is application/x-www-form-urlencoded; "#,
            r#"this path takes application/json","#,
            r#""error":"Unsupported media type","#,
            r#""hint":"with curl, add -H 'Content-Type: application/json'"}"#
        )
    );
    for json in ["content-type: application/JSON; charset=utf-8", "accept: */*"] {
        raw.write(post(&format!("{json}\r\ncontent-length: 2"), "{}")).await;
        assert_eq!(raw.read_response().await.1, "{}");
    }
    server.stop().await;
}

#[test]
fn an_object_begins_with_ok_and_anything_else_stays_as_it_is() {
    let text = |ok, value: Value| String::from_utf8(with_ok(ok, &value)).unwrap();
    assert_eq!(text(true, json!({ "a": 1 })), r#"{"ok":true,"a":1}"#);
    assert_eq!(text(false, json!({ "a": {} })), r#"{"ok":false,"a":{}}"#);
    assert_eq!(text(true, json!({})), r#"{"ok":true}"#);
    assert_eq!(text(true, json!({ "ok": false, "z": 1 })), r#"{"ok":false,"z":1}"#);
    assert_eq!(text(true, json!([{}])), "[{}]");
}

#[test]
fn malformed_json_is_400_with_line_and_column() {
    let problem = parse_json::<Value>(b"{\n  \"value\": }").unwrap_err();
    assert_eq!(
        problem.to_json(),
        concat!(
            r#"{"ok":false,"type":"urn:paxosd:problem:bad-request","#,
            r#""title":"Bad request","status":400,"#,
            r#""detail":"expected value at line 2 column 12","error":"Malformed JSON","#,
            r#""column":12,"line":2}"#
        )
    );
}

#[test]
fn json_of_another_shape_is_400_too() {
    let problem = parse_json::<std::collections::BTreeMap<String, u8>>(br#"{"a":"b"}"#);
    let text = problem.unwrap_err().to_json();
    assert!(text.starts_with(br#"{"ok":false,"type":"urn:paxosd:problem:bad-request""#));
    assert!(String::from_utf8_lossy(&text).contains("Unexpected JSON"));
}

#[test]
fn an_empty_body_parses_as_an_object_and_a_raw_value_keeps_its_bytes() {
    #[derive(Deserialize)]
    struct Send<'a> {
        #[serde(borrow)]
        value: Option<&'a RawValue>,
    }
    assert!(parse_json::<Send<'_>>(b"").unwrap().value.is_none());
    let send: Send<'_> = parse_json(br#"{"value": 1.10}"#).unwrap();
    assert_eq!(send.value.unwrap().get(), "1.10");
}

#[tokio::test]
async fn a_body_in_one_piece_is_not_copied_and_one_in_many_is_joined() {
    let whole = Bytes::from_static(b"abcdef");
    let read = collect(&mut Full::new(whole.clone()), 6).await.unwrap();
    assert_eq!(read.as_ptr(), whole.as_ptr());
    let (mut sender, reader_gone, mut body) = Body::channel(4);
    for part in ["ab", "", "cd", "ef"] {
        sender.send_data(Bytes::from(part)).await.unwrap();
    }
    drop(sender);
    assert_eq!(collect(&mut body, 6).await.unwrap(), whole);
    assert!(!reader_gone.is_cancelled());
    drop(body);
    assert!(reader_gone.is_cancelled(), "the writer learns that nobody reads");
}

//! Options are obeyed or refused, and browsers get only what is meant for them.

use serde_json::json;
use testkit::secured;

use super::put;
use crate::keys::commands::{start, start_with};
use crate::support::raw;

#[test]
fn an_option_that_a_call_would_ignore_is_refused_and_changes_nothing() {
    let cluster = start();
    let (client, port) = (cluster.client(1), cluster.node("client1").api_port);
    let old = put(&client, "a", "old")["revision"].clone();
    let new = put(&client, "a?timeout_ms=1m", "new")["revision"].clone();
    for (method, path, option) in [
        ("PUT", "/keys/a?ttl=1".to_owned(), "ttl"),
        ("PUT", "/keys/a?%74tl=1".to_owned(), "ttl"),
        ("PUT", format!("/keys/a?cas={old}"), "cas"),
        ("DELETE", format!("/keys/a?revision={old}"), "revision"),
        ("DELETE", "/keys?prefix=a&after=a".to_owned(), "after"),
    ] {
        let problem = raw::call(port, method, &path, &[], b"x").problem(400, "Unsupported option");
        assert_eq!(
            (&problem["option"], &problem["outcome"]),
            (&json!(option), &json!("not_applied"))
        );
    }
    for path in ["/keys", "/keys/", "/keys?prefix="] {
        raw::call(port, "DELETE", path, &[], b"").problem(400, "Bad query");
    }
    for path in ["/watch", "/watch/keys"] {
        raw::call(port, "GET", path, &["last-event-id: 2x"], b"").problem(400, "Bad Last-Event-ID");
    }
    let found = client.get("/keys/a").unwrap().json;
    assert_eq!((&found["value"], &found["revision"]), (&json!("new"), &new));
}

#[test]
fn a_retry_in_another_order_is_told_to_repeat_its_bytes() {
    let cluster = start();
    let port = cluster.node("client1").api_port;
    let send = |body: &[u8]| raw::call(port, "POST", "/send", &["idempotency-key: k"], body);
    send(br#"{"value":{"a":1,"b":2}}"#);
    let problem =
        send(br#"{"value":{"b":2,"a":1}}"#).problem(422, "Idempotency-Key used with another value");
    assert!(problem["hint"].as_str().unwrap().contains("byte for byte"), "{problem}");
}

#[test]
fn a_setting_keeps_the_old_reading_of_a_plus() {
    let cluster = start_with(|config| config.api.literal_plus = true);
    let client = cluster.client(1);
    for key in ["a+b", "a%20b"] {
        put(&client, key, "x");
    }
    assert_eq!(client.get("/keys?prefix=a+").unwrap().json["keys"][0]["key"], "a+b");
}

#[test]
fn a_raw_value_is_a_download_and_never_a_page() {
    let cluster = start();
    let page = "<script>alert(1)</script>";
    let old = put(&cluster.client(1), "a.html", page)["revision"].clone();
    put(&cluster.client(1), "a.html", "{}");
    for port in ["client1", "learner1"].map(|name| cluster.node(name).api_port) {
        let answer = raw::get(port, &format!("/keys/a.html?raw&revision={old}"));
        assert_eq!((answer.status, &*answer.body), (200, page));
        assert_eq!(answer.header("etag"), Some(&*format!("\"{old}\"")));
        assert_eq!(answer.header("content-type"), Some("application/octet-stream"));
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(answer.header("content-disposition"), Some("attachment"));
        assert_eq!(raw::get(port, "/keys/a.html?raw&pretty").body, "{}");
        assert!(raw::get(port, "/keys/a.html?pretty").body.ends_with("\n}\n"));
        raw::get(port, "/keys/none?raw").problem(404, "Not found");
    }
}

#[test]
fn only_a_listed_website_may_call_from_a_browser() {
    const APP: &str = "https://app.example";
    const ALLOWED: &str = "access-control-allow-origin";
    for is_listed in [true, false] {
        let cluster =
            start_with(|config| config.api.cors_origins.extend(is_listed.then(|| APP.to_owned())));
        let port = cluster.node("client1").api_port;
        for origin in [APP, "https://app.example.other"] {
            let from = format!("origin: {origin}");
            let asks =
                ["access-control-request-method: PUT", "access-control-request-headers: if-match"];
            let preflight = raw::call(port, "OPTIONS", "/keys/a", &[&from, asks[0], asks[1]], b"");
            let missing = raw::call(port, "GET", "/keys/a", &[&from], b"");
            let expected = (is_listed && origin == APP).then_some(APP);
            assert_eq!((preflight.header(ALLOWED), missing.header(ALLOWED)), (expected, expected));
            assert_eq!(preflight.status, if expected.is_some() { 204 } else { 405 });
            let headers = preflight.header("access-control-allow-headers");
            assert_eq!(headers, expected.and(Some("if-match")));
            assert_eq!(missing.header("access-control-allow-credentials"), None);
            if secured::token_line(port).is_empty() {
                let send =
                    |more| raw::call(port, "POST", "/send", &[&from, more], br#"{"value":1}"#);
                assert_eq!(send("accept: */*").status, expected.map_or(403, |_| 200));
                let for_a_proxy = "authorization: Basic YTpi";
                assert_eq!(send(for_a_proxy).status, expected.map_or(403, |_| 200));
                assert_eq!(send("sec-fetch-site: same-origin").status, 200);
            }
        }
    }
}

//! A client of etcd's JSON API that keeps working while the members stop and start.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::etcd::server::Server;

use crate::security::permissions::base64;

/// The password of all users.
pub(super) const PASSWORD: &str = "secret";

/// After this time, a call or a watch moves to the next member.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a call has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Only a failing test retries for this long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);

/// The gRPC codes of errors that the store itself returns: `InvalidArgument`, `NotFound`,
/// `PermissionDenied`, `FailedPrecondition` and `OutOfRange`.
const REFUSAL_CODES: [u64; 5] = [3, 5, 7, 9, 11];

/// Why a call has no result.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The store has refused the request with this message.
    Refused(String),
    /// The request may or may not have been applied. The text is the last response, if any.
    Unknown(String),
}

/// The term in the header of a response, and when the call took place.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeenTerm {
    pub(super) term: u64,
    pub(super) sent: Instant,
    pub(super) received: Instant,
}

/// A put or a deletion of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) revision: u64,
    pub(super) key: String,
    /// The new value, or `None` for a deletion.
    pub(super) value: Option<String>,
}

/// A client that moves to the next member and logs in again after each failure.
pub(super) struct Client {
    /// The terms of all successful calls.
    pub(super) terms: Vec<SeenTerm>,
    /// The first port is that of the current member.
    ports: Vec<u16>,
    ca_file: Option<PathBuf>,
    user: Option<&'static str>,
    connection: Option<Server>,
}

impl Client {
    pub(super) fn new(
        ports: Vec<u16>,
        ca_file: Option<PathBuf>,
        user: Option<&'static str>,
    ) -> Self {
        Self { terms: Vec::new(), ports, ca_file, user, connection: None }
    }

    /// Closes the connection, so that the next call goes to the next member.
    pub(super) fn move_on(&mut self) {
        self.connection = None;
        self.ports.rotate_left(1);
    }

    /// Sends a request once. `path` is relative to `/v3/`.
    pub(super) fn call(&mut self, path: &str, request: &Value) -> Result<Value, Failure> {
        let sent = Instant::now();
        let response = self.connect().map(|server| first_message(server, path, request));
        let mut response = response.unwrap_or_else(|login| json!({ "login": login }));
        // The responses of a stream, such as the renewal of a lease, have one more level.
        if response["result"].is_object() {
            response = response["result"].take();
        }
        if response["header"].is_object() {
            let term = number(&response["header"]["raft_term"]);
            self.terms.push(SeenTerm { term, sent, received: Instant::now() });
            return Ok(response);
        }
        let message = response["message"].as_str().unwrap_or_default();
        // A change of the users makes a login outdated, which the next login corrects.
        let is_outdated = message.contains("revision of auth store is old");
        if REFUSAL_CODES.contains(&number(&response["code"])) && !is_outdated {
            return Err(Failure::Refused(message.to_owned()));
        }
        self.move_on();
        sleep(RETRY_PAUSE);
        Err(Failure::Unknown(response.to_string()))
    }

    /// Repeats a request until its outcome is known. The error is the message of a refusal.
    pub(super) fn retry(&mut self, path: &str, request: &Value) -> Result<Value, String> {
        let began = Instant::now();
        loop {
            match self.call(path, request) {
                Ok(response) => return Ok(response),
                Err(Failure::Refused(message)) => return Err(message),
                Err(Failure::Unknown(last)) => {
                    assert!(began.elapsed() < RETRY_TIMEOUT, "{path} keeps failing: {last}");
                }
            }
        }
    }

    /// Repeats a request until it succeeds.
    pub(super) fn must(&mut self, path: &str, request: &Value) -> Value {
        self.retry(path, request).unwrap_or_else(|message| panic!("{path} {request}: {message}"))
    }

    /// Repeats a request that creates something, until that thing exists.
    pub(super) fn ensure(&mut self, path: &str, request: &Value) {
        if let Err(message) = self.retry(path, request) {
            assert!(message.contains("already exists"), "{path} {request}: {message}");
        }
    }

    /// Writes a key, and returns the revision.
    pub(super) fn put(&mut self, key: &str, value: &str) -> u64 {
        revision_of(&self.must("kv/put", &put_request(key, value)))
    }

    /// Returns the keys with `prefix`, with all their fields.
    pub(super) fn range(&mut self, prefix: &str) -> Vec<Value> {
        items(&self.must("kv/range", &prefix_range(prefix))["kvs"]).to_vec()
    }

    /// Watches `keys` from the revision `first` on, and resumes after each failure at the revision
    /// after the last event. Returns the events once the last one `is_last`. If the history is
    /// compacted, the error is the revision of the compaction.
    pub(super) fn watch(
        &mut self,
        keys: &Value,
        first: u64,
        is_last: impl Fn(&Value) -> bool,
    ) -> Result<Vec<Value>, u64> {
        let mut events: Vec<Value> = Vec::new();
        let mut last_progress = Instant::now();
        loop {
            let mut request = json!({ "create_request": keys });
            let resumed = events.last().map(|event| number(&event["kv"]["mod_revision"]) + 1);
            request["create_request"]["start_revision"] = resumed.unwrap_or(first).into();
            let server = self.connect().ok();
            let stream = server.map(|it| it.try_messages("/v3/watch", &request, CALL_TIMEOUT));
            for message in stream.into_iter().flatten() {
                let result = &message["result"];
                if let compacted @ 1.. = number(&result["compact_revision"]) {
                    return Err(compacted);
                }
                for event in items(&result["events"]) {
                    events.push(event.clone());
                    last_progress = Instant::now();
                }
                if events.last().is_some_and(&is_last) {
                    return Ok(events);
                }
            }
            let last = events.last();
            assert!(last_progress.elapsed() < RETRY_TIMEOUT, "no event after {last:?}");
            self.move_on();
            sleep(RETRY_PAUSE);
        }
    }

    /// Returns the connection to the current member. The error is the response to a failed login.
    fn connect(&mut self) -> Result<&Server, Value> {
        if self.connection.is_none() {
            let mut server = Server::trusting(self.ports[0], self.ca_file.clone());
            if let Some(name) = self.user {
                let login = json!({ "name": name, "password": PASSWORD });
                let response = first_message(&server, "auth/authenticate", &login);
                let token = response["token"].as_str().map(str::to_owned).ok_or(response)?;
                server = server.with_token(Some(token));
            }
            self.connection = Some(server);
        }
        Ok(self.connection.as_ref().unwrap())
    }
}

impl Event {
    /// Converts an event of a watch.
    pub(super) fn from_json(event: &Value) -> Self {
        Self {
            revision: number(&event["kv"]["mod_revision"]),
            key: decoded(&event["kv"]["key"]),
            value: (event["type"] != "DELETE").then(|| decoded(&event["kv"]["value"])),
        }
    }
}

fn first_message(server: &Server, path: &str, request: &Value) -> Value {
    server.try_messages(&format!("/v3/{path}"), request, CALL_TIMEOUT).next().unwrap_or_default()
}

pub(super) fn put_request(key: &str, value: &str) -> Value {
    json!({ "key": base64(key), "value": base64(value) })
}

/// Returns the range of the keys below `prefix`, which ends with a slash.
pub(super) fn prefix_range(prefix: &str) -> Value {
    let end = format!("{}0", prefix.strip_suffix('/').unwrap());
    json!({ "key": base64(prefix), "range_end": base64(&end) })
}

pub(super) fn revision_of(response: &Value) -> u64 {
    number(&response["header"]["revision"])
}

/// Reads a number. etcd's JSON has large numbers as strings, and omits zeros.
pub(super) fn number(field: &Value) -> u64 {
    field.as_u64().or_else(|| field.as_str().map(|text| text.parse().unwrap())).unwrap_or(0)
}

/// Reads a list. etcd's JSON omits empty lists.
pub(super) fn items(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

/// Reads a key or a value.
pub(super) fn decoded(field: &Value) -> String {
    let bytes = STANDARD.decode(field.as_str().unwrap_or_default()).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

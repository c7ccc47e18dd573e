//! Servers with etcd's JSON API, among them an etcd of our own on two free ports of the loopback.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout_at;

use super::json::without_details;
use crate::connector::Client;
use crate::ports::Ports;
use crate::process::Process;

/// How long etcd may take to start.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A server on a port of the loopback.
#[derive(Debug)]
pub struct Server {
    port: u16,
    token: Option<String>,
    runtime: Runtime,
    client: Client,
    ca_file: Option<PathBuf>,
}

impl Server {
    /// The server that listens at `port`.
    pub fn at(port: u16) -> Self {
        Self::trusting(port, None)
    }

    /// The same with TLS, if there is a `ca_file`.
    pub fn trusting(port: u16, ca_file: Option<PathBuf>) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = Client::new();
        if let Some(file) = &ca_file {
            client.encrypt(file);
        }
        Self { port, token: None, runtime, client, ca_file }
    }

    /// The same server for a user that has logged in.
    ///
    /// # Errors
    /// The answer, if it has no token.
    pub fn log_in(&self, name: &str, password: &str) -> Result<Self, Value> {
        let answer =
            self.ask("/v3/auth/authenticate", &json!({ "name": name, "password": password }));
        let token = answer["token"].as_str().map(str::to_owned).ok_or(answer)?;
        Ok(self.also_at(self.port).with_token(Some(token)))
    }

    /// The same server for a caller with this token, or without a login.
    #[must_use]
    pub fn with_token(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Another server, with the same login.
    #[must_use]
    pub fn also_at(&self, port: u16) -> Self {
        Self { token: self.token.clone(), ..Self::trusting(port, self.ca_file.clone()) }
    }

    /// The token of its login, or an empty text.
    pub fn token(&self) -> &str {
        self.token.as_deref().unwrap_or_default()
    }

    /// Its port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Its answer, without what says who answered.
    pub fn ask(&self, path: &str, body: &Value) -> Value {
        let answer = self.post(path, body.to_string()).expect("the server answers");
        let answer = self.runtime.block_on(answer.into_body().collect()).unwrap().to_bytes();
        without_details(serde_json::from_slice(&answer).unwrap())
    }

    /// Whether it answers a linearizable read without a login.
    pub fn is_serving(&self) -> bool {
        let answer = self.post("/v3/kv/range", r#"{"key": "AA=="}"#.to_owned());
        answer.is_some_and(|it| it.status().is_success())
    }

    /// The first events of a watch.
    pub fn watch(&self, start: &Value, count: usize) -> Vec<Value> {
        let mut events = Vec::new();
        for mut message in self.messages("/v3/watch", start.to_string()) {
            if let Some(more) = message["result"]["events"].as_array_mut() {
                events.append(more);
            }
            if events.len() >= count {
                break;
            }
        }
        events
    }

    /// The messages of a stream, each in its line. `body` may have several requests.
    pub fn messages(&self, path: &str, body: String) -> impl Iterator<Item = Value> {
        let mut stream = self.post(path, body).expect("the server answers").into_body();
        let mut text = Vec::new();
        std::iter::from_fn(move || {
            loop {
                if let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = text.drain(..=end).collect();
                    return Some(without_details(serde_json::from_slice(&line).unwrap()));
                }
                let frame = self.runtime.block_on(stream.frame())?.unwrap();
                text.extend_from_slice(&frame.into_data().unwrap());
            }
        })
    }

    /// The messages of a response, with all their fields, from a server that may fail at any time.
    /// The messages end without an error if the connection fails, or when `duration` has passed.
    pub fn try_messages(
        &self,
        path: &str,
        body: &Value,
        duration: Duration,
    ) -> impl Iterator<Item = Value> + use<'_> {
        let deadline = Instant::now() + duration;
        let response = self.client.pool().request(self.request(path, body.to_string()));
        let response = self.run_until(deadline, response).and_then(Result::ok);
        let mut stream = response.map(Response::into_body);
        let mut text = Vec::new();
        std::iter::from_fn(move || {
            loop {
                let mut messages = serde_json::Deserializer::from_slice(&text).into_iter();
                if let Some(Ok(message)) = messages.next() {
                    let length = messages.byte_offset();
                    text.drain(..length);
                    return Some(message);
                }
                let frame = self.run_until(deadline, stream.as_mut()?.frame())??.ok()?;
                text.extend_from_slice(frame.data_ref()?);
            }
        })
    }

    fn run_until<T>(&self, deadline: Instant, step: impl Future<Output = T>) -> Option<T> {
        self.runtime.block_on(async { timeout_at(deadline.into(), step).await.ok() })
    }

    fn post(&self, path: &str, body: String) -> Option<Response<Incoming>> {
        self.runtime.block_on(self.client.pool().request(self.request(path, body))).ok()
    }

    fn request(&self, path: &str, body: String) -> Request<Full<Bytes>> {
        let mut request =
            Request::post(format!("http://{}{path}", crate::ports::address(self.port)));
        if let Some(token) = &self.token {
            request = request.header("authorization", token);
        }
        request.body(Full::new(Bytes::from(body))).unwrap()
    }
}

/// A process of etcd. Dropping it kills the process.
#[derive(Debug)]
pub struct Etcd {
    process: Process,
    _directory: TempDir,
    _ports: Ports,
    server: Server,
}

impl Etcd {
    /// An etcd without keys.
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// An etcd with what `etcdctl` restores from a snapshot.
    pub fn restored(snapshot: &Path) -> Self {
        Self::start_with(Some(snapshot))
    }

    fn start_with(snapshot: Option<&Path>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        if let Some(snapshot) = snapshot {
            let mut restore = Command::new("etcdctl");
            restore.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(&data);
            let restored = restore.env("ETCDCTL_API", "3").output();
            let restored = restored.expect("etcdctl is installed (Debian: etcd-client)");
            assert!(restored.status.success(), "{restored:?}");
        }
        // A port that the kernel picks could go to another test's socket before etcd binds it.
        let mut ports = Ports::reserve();
        let (port, peers) = (ports.take(), ports.take());
        let log = directory.path().join("log");
        let (url, peer_url) =
            (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{peers}"));
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(&data)
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH);
        let process =
            Process::start(&mut command, &log).expect("etcd is installed (Debian: etcd-server)");
        let server = Server::at(port);
        let mut etcd = Self { process, _directory: directory, _ports: ports, server };
        let since = Instant::now();
        while etcd.post("/v3/kv/range", r#"{"key": "AA=="}"#.to_owned()).is_none() {
            if !etcd.process.runs() || since.elapsed() > TIMEOUT {
                let log = fs::read_to_string(log).unwrap();
                panic!("etcd does not start: {}\n{log}", log.lines().last().unwrap_or_default());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        etcd
    }
}

impl Deref for Etcd {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

//! Load on ten pods with their memory limits and 1024 open files: values of the largest size,
//! readers that read almost nothing, callers that send nothing, and clients that restart.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use socket2::SockRef;

use super::base;
use super::containers::{Pods, docker, image};

/// Bytes of a value with its quotes: as many as `limits.value_bytes` allows.
const VALUE_BYTES: usize = 1 << 20;

/// Values that are there before the readers come: more than any pod may hold in memory.
const VALUES: usize = 1100;

/// Values of one request; with one more it would be over `limits.request_bytes`.
const VALUES_PER_REQUEST: usize = 7;

/// Slow readers on each port of each node.
const READERS: usize = 50;

/// Connections without a request to the API port of each node: more than it can have open.
const IDLE: usize = 2000;

/// How often each client is killed and started again.
const RESTARTS: usize = 2;

/// How long a write may take, with all its tries, while the cluster bears everything at once.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
#[ignore = "needs Docker, and the image in PAXOSD_IMAGE"]
fn the_pods_bear_large_values_slow_readers_idle_callers_and_restarts() {
    let image = image();
    let pods = Pods::start(base(), &image);
    pods.wait_ready();
    let names = pods.names();
    let began: Vec<String> = names.iter().map(|name| started_at(&pods, name)).collect();

    for first in (0..VALUES).step_by(VALUES_PER_REQUEST) {
        write(&pods, "client1", &format!("load-{first}"), VALUES_PER_REQUEST, VALUE_BYTES);
    }
    let stop = Arc::new(AtomicBool::new(false));
    let mut readers: Vec<JoinHandle<()>> = Vec::new();
    let taken = Arc::new(AtomicUsize::new(0));
    for name in &names {
        readers.extend(slow_readers(pods.api(name), api_paths(name), &stop, &taken));
        readers.extend(slow_readers(pods.monitor(name), MONITOR_PATHS, &stop, &taken));
    }
    let mut idle: Vec<Idle> = names.iter().map(|name| Idle::at(pods.api(name))).collect();

    let mut slowest = Duration::ZERO;
    for round in 0..RESTARTS {
        for (client, other) in [("client1", "client2"), ("client2", "client1")] {
            docker(&["restart", "--time", "0", &pods.title(client)]);
            for number in 0..5 {
                let key = format!("round-{round}-{client}-{number}");
                slowest = slowest.max(write(&pods, other, &key, 1, VALUE_BYTES));
            }
            for callers in &mut idle {
                callers.come_back();
            }
            slowest = slowest.max(write(&pods, client, &format!("round-{round}-{client}"), 1, 100));
        }
    }
    assert!(taken.load(Ordering::Relaxed) > 0, "no reader was answered");
    stop.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.join().expect("a reader does not panic");
    }
    for (name, callers) in names.iter().zip(&mut idle) {
        callers.forget_closed();
        eprintln!("{name}: {} idle connections are open", callers.open.len());
    }
    drop(idle);

    for (name, began) in names.iter().zip(began) {
        eprintln!("{name}: at most {} MiB, {} files", peak_mib(&pods, name), files(&pods, name));
        if !name.starts_with("client") {
            assert_eq!(started_at(&pods, name), began, "{name} ended and was started again");
        }
        let state = docker(&[
            "inspect",
            "--format",
            "{{.State.Status}} {{.State.OOMKilled}}",
            &pods.title(name),
        ]);
        assert_eq!(state, "running false", "{name}");
    }
    eprintln!("the slowest write took {} ms", slowest.as_millis());
    pods.wait_ready();
}

/// Writes `count` values of about `bytes` each through `name`, under one key until it is done.
/// Returns how long that took.
fn write(pods: &Pods, name: &str, key: &str, count: usize, bytes: usize) -> Duration {
    // Two quotes belong to the value.
    let value = format!("\"{}\"", "v".repeat(bytes - 2));
    let body = format!("{{\"values\":[{}]}}", vec![value; count].join(","));
    let head = format!(
        "POST /send HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\nIdempotency-Key: {key}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let began = Instant::now();
    loop {
        let answer = ask(pods, name, &[&head, &body]);
        if answer.as_ref().is_ok_and(|answer| answer.starts_with("HTTP/1.1 200 ")) {
            return began.elapsed();
        }
        assert!(began.elapsed() < WRITE_TIMEOUT, "{key} through {name}: {answer:?}");
        sleep(Duration::from_millis(100));
    }
}

fn ask(pods: &Pods, name: &str, request: &[&str]) -> std::io::Result<String> {
    let mut stream = connect(&pods.api(name))?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    stream.set_write_timeout(Some(Duration::from_secs(20)))?;
    for part in request {
        stream.write_all(part.as_bytes())?;
    }
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Callers of one node who send nothing.
struct Idle {
    at: SocketAddr,
    open: Vec<TcpStream>,
}

impl Idle {
    fn at(at: SocketAddr) -> Self {
        Self { at, open: Vec::new() }
    }

    /// Opens as many connections as the node has closed since the last time.
    fn come_back(&mut self) {
        self.forget_closed();
        let began = Instant::now();
        for _ in self.open.len()..IDLE {
            // Many at once wait for their turn, and a client may have only just restarted.
            let stream = loop {
                match TcpStream::connect_timeout(&self.at, WRITE_TIMEOUT) {
                    Ok(stream) => break stream,
                    Err(error) => assert!(began.elapsed() < WRITE_TIMEOUT, "{}: {error}", self.at),
                }
                sleep(Duration::from_millis(100));
            };
            stream.set_nonblocking(true).expect("it is a socket");
            self.open.push(stream);
        }
        // This process too may have only so many files.
        self.forget_closed();
    }

    fn forget_closed(&mut self) {
        let is_open = |stream: &TcpStream| {
            let peeked = stream.peek(&mut [0]);
            peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        self.open.retain(is_open);
    }
}

/// What the slow readers of a monitor port ask for.
const MONITOR_PATHS: &[&str] = &["/view-logs?follow=true", "/view-logs?limit=10000"];

/// The longest answers that the API port of `name` gives.
fn api_paths(name: &str) -> &'static [&'static str] {
    match name.trim_end_matches(char::is_numeric) {
        "learner" => {
            &["/watch?from=1", "/get-values?from=1&limit=10000", "/deliveries/9?limit=10000"]
        }
        "client" => &["/read?from=1&limit=10000", "/get-responses"],
        _ => MONITOR_PATHS,
    }
}

/// Readers of `paths` at `address`. Each takes 16 KiB a second, and asks again when it is cut off.
fn slow_readers(
    address: SocketAddr,
    paths: &[&str],
    stop: &Arc<AtomicBool>,
    taken: &Arc<AtomicUsize>,
) -> Vec<JoinHandle<()>> {
    (0..READERS)
        .map(|number| {
            let request =
                format!("GET {} HTTP/1.1\r\nHost: a\r\n\r\n", paths[number % paths.len()]);
            let (stop, taken) = (Arc::clone(stop), Arc::clone(taken));
            let read = move || {
                let mut stream: Option<TcpStream> = None;
                let mut buffer = vec![0; 16 << 10];
                while !stop.load(Ordering::Relaxed) {
                    if stream.is_none() {
                        stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))
                            .and_then(|mut opened| {
                                SockRef::from(&opened).set_recv_buffer_size(16 << 10)?;
                                opened.set_read_timeout(Some(Duration::from_secs(1)))?;
                                opened.write_all(request.as_bytes())?;
                                Ok(opened)
                            })
                            .ok();
                    }
                    match stream.as_mut().map(|stream| stream.read(&mut buffer)) {
                        Some(Ok(bytes)) if bytes > 0 => {
                            taken.fetch_add(bytes, Ordering::Relaxed);
                        }
                        Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
                        _ => stream = None,
                    }
                    sleep(Duration::from_secs(1));
                }
            };
            thread::spawn(read)
        })
        .collect()
}

fn connect(address: &SocketAddr) -> std::io::Result<TcpStream> {
    TcpStream::connect_timeout(address, Duration::from_secs(2))
}

fn started_at(pods: &Pods, name: &str) -> String {
    docker(&["inspect", "--format", "{{.State.StartedAt}}", &pods.title(name)])
}

fn process(pods: &Pods, name: &str) -> String {
    docker(&["inspect", "--format", "{{.State.Pid}}", &pods.title(name)])
}

/// The most memory that the node had at once, in MiB.
fn peak_mib(pods: &Pods, name: &str) -> u64 {
    let pid = process(pods, name).parse().expect("a number");
    testkit::procfs::largest_peak(&[pid]).expect("the node runs") >> 20
}

/// The files that it has open.
fn files(pods: &Pods, name: &str) -> usize {
    fs::read_dir(format!("/proc/{}/fd", process(pods, name))).expect("the node runs").count()
}

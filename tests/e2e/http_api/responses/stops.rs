//! A machine that stops answers every request on a busy HTTP/1.1 connection.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use testkit::ports::address;
use testkit::secured::without_tls;

use crate::Cluster;

#[test]
fn three_graceful_restarts_fail_no_request_on_a_busy_connection() {
    restart_under_load(3);
}

#[test]
#[ignore = "needs some minutes"]
fn twenty_graceful_restarts_fail_no_request_on_a_busy_connection() {
    restart_under_load(20);
}

fn restart_under_load(restarts: usize) {
    testkit::turns::heavy("it runs a load");
    without_tls("the callers must see their own sockets");
    let mut cluster = Cluster::machines_with(|_| {});
    cluster.wait_for_format();
    cluster.deadline += Duration::from_secs(10 * u64::try_from(restarts).unwrap());
    let clients = ["client1", "client2", "client3"];
    let ports = clients.map(|name| cluster.node(name).api_port);
    let (is_over, answered) = (AtomicBool::new(false), [const { AtomicU64::new(0) }; 3]);
    let failed: Vec<String> = thread::scope(|scope| {
        let (is_over, answered) = (&is_over, &answered);
        let caller = |at: usize| scope.spawn(move || call(ports[at], &answered[at], is_over));
        let callers: Vec<_> = (0..9).map(|number| caller(number % 3)).collect();
        // Also after a panic, or the scope would wait for ever.
        let over = SetOnDrop(is_over);
        for at in (0..3).cycle().take(restarts) {
            let before = answered[at].load(Ordering::Relaxed);
            cluster.poll("its callers are busy", || {
                (answered[at].load(Ordering::Relaxed) > before + 50).then_some(())
            });
            let machine = cluster.process_of(clients[at]);
            assert!(cluster.terminate(&machine).success());
            cluster.start_node(&machine);
            cluster.wait_serving();
        }
        drop(over);
        callers.into_iter().flat_map(|caller| caller.join().unwrap()).collect()
    });
    eprintln!("{answered:?} requests were answered");
    assert_eq!(failed, [""; 0]);
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes and reads, one request after the other. Returns the failures on connections that had an
/// answer before. Nobody can protect the first request on a connection to a port that closes.
fn call(port: u16, answered: &AtomicU64, is_over: &AtomicBool) -> Vec<String> {
    let mut failed = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let Ok(stream) = TcpStream::connect(address(port)) else {
            thread::sleep(Duration::from_millis(20));
            continue;
        };
        let mut stream = BufReader::new(stream);
        let calls = ["GET /livez", "PUT /keys/a", "GET /keys/a"];
        // A machine that has just started may not reach the others yet.
        let mut has_written = false;
        for (number, call) in calls.into_iter().cycle().enumerate() {
            let head = match exchange(&mut stream, call) {
                Ok(head) => head,
                Err(error) => {
                    failed.extend((number > 0).then(|| format!("{call}: {error}")));
                    break;
                }
            };
            let is_ok = head.starts_with("HTTP/1.1 200");
            failed.extend((has_written && !is_ok).then(|| format!("{call}: {head}")));
            has_written |= is_ok && call.starts_with("PUT");
            answered.fetch_add(u64::from(has_written), Ordering::Relaxed);
            if head.contains("connection: close") || is_over.load(Ordering::Relaxed) {
                break;
            }
        }
    }
    failed
}

/// Sends a request, and returns the head and the body of its response.
fn exchange(stream: &mut BufReader<TcpStream>, call: &str) -> io::Result<String> {
    let request = format!("{call} HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n");
    stream.get_mut().write_all(request.as_bytes())?;
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        if stream.read_line(&mut text)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = text.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.and_then(|it| it.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    stream.take(length).read_to_string(&mut text)?;
    Ok(text)
}

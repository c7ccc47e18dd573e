//! Callers who read slowly cost a learner little, however long the values are.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::layout::apart;
use testkit::secured;

use crate::Cluster;

/// Values written, each of a megabyte, and requests for all of them at once.
const VALUES: usize = 20;
const READERS: usize = 24;

/// What the learner may need beyond what it had: far less than all values for each reader.
const GROWTH_MIB_MAX: u64 = 150;

/// How long the allocator may keep the buffers of reads that are over. The learner cuts the readers
/// off only after 30 seconds.
const SETTLING: Duration = Duration::from_secs(12);

#[test]
fn readers_who_take_nothing_cost_a_learner_little() {
    apart("it needs the process of one node");
    testkit::turns::heavy("many callers read large values");
    let cluster = Cluster::ten();
    let values: Vec<Value> =
        (0..VALUES).map(|number| json!(format!("{number} {}", "w".repeat(1_000_000)))).collect();
    for (number, some) in values.chunks(4).enumerate() {
        let (key, body) = (format!("long-{number}"), json!({ "values": some }));
        cluster.poll("long values are written", || {
            cluster.client(1).post_keyed(&key, &body).ok().filter(|answer| answer.status == 200)
        });
    }
    let learner = cluster.node_caller("learner1");
    let path = format!("/get-values?after={VALUES}&limit=10000");
    assert!(learner.get(&path).unwrap().json["values"] == Value::Array(values));
    let before = cluster.memory_mib("learner1");
    let port = cluster.node("learner1").api_port;
    let readers: Vec<TcpStream> = ["/watch?from=1", "/get-values?from=1&limit=10000"]
        .into_iter()
        .cycle()
        .take(READERS)
        .map(|path| begin(port, path))
        .collect();
    let newest = learner.get("/get-values?limit=1").unwrap();
    assert_eq!(newest.json["next_index"], VALUES + 1);
    let grown = || cluster.memory_mib("learner1").saturating_sub(before);
    let (mut growth, begun) = (grown(), Instant::now());
    while growth > GROWTH_MIB_MAX && begun.elapsed() < SETTLING {
        sleep(Duration::from_millis(100));
        growth = grown();
    }
    assert!(growth <= GROWTH_MIB_MAX, "{growth} MiB for {} readers", readers.len());
}

/// Asks for `path`, and takes no more than the first bytes of the answer.
fn begin(port: u16, path: &str) -> TcpStream {
    let mut stream = secured::connect(port);
    stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
    let token = secured::token_line(port);
    write!(stream, "GET {path} HTTP/1.1\r\nhost: test\r\n{token}\r\n").unwrap();
    let mut status = [0; 15];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200 OK");
    stream
}

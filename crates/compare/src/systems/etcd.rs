//! etcd: three nodes, asked by HTTP/JSON or by gRPC. Only a large store changes their settings.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use testkit::grpc::{Channel, framed};
use tokio::time::{Instant, sleep};

use super::programs::Programs;
use super::{Cluster, Elector, RETRY, START_TIMEOUT, granted, spread};
use crate::host::server::{Server, free_ports, local};
use crate::plan::cell::{BULK_VALUES, Cell, Work};
use crate::plan::value::{base64, bulk_key, bulk_numbers, key, value};
use crate::wire::messages::{
    Headed, PutRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use crate::wire::{Caller, UNREADABLE, grpc, http};

const NODES: usize = 3;

/// Between two looks whether a new member takes requests.
const LOOK: Duration = Duration::from_millis(20);

/// Connections that gRPC's callers share.
const CHANNELS: usize = 10;

pub(super) fn start(cluster: &mut Cluster, programs: &Programs) -> Result<()> {
    let ports = free_ports(2 * NODES)?;
    let (clients, peers) = ports.split_at(NODES);
    cluster.doors = clients.iter().copied().map(local).collect();
    cluster.peers = peers.iter().copied().map(local).collect();
    for (machine, address) in cluster.doors.clone().into_iter().enumerate() {
        let server = cluster.launch_member(programs, machine, "new")?;
        cluster.electors.push(Elector { pid: server.pid(), address });
        cluster.servers.push(server);
    }
    Ok(())
}

/// A member, as etcd lists it.
#[derive(Debug, Deserialize)]
struct Member {
    #[serde(rename = "ID")]
    id: String,
    /// Absent until it has started.
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peers: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Members {
    members: Vec<Member>,
}

impl Cluster {
    /// Adds a member, waits until it takes requests, and removes the first one that does not lead.
    /// Returns the server of the new one.
    pub(crate) async fn replace_member(&self, programs: &Programs) -> Result<Server> {
        let asked = self.electors.first().context("etcd has members")?.address;
        let [client, peer] = free_ports(2)?[..] else { bail!("there are too few ports") };
        let (client, peer) = (local(client), local(peer));
        let add = format!("{{\"peerURLs\":[\"http://{peer}\"]}}");
        let Members { members } = order(asked, "/v3/cluster/member/add", &add).await?;
        let name = format!("etcd{}", members.len());
        let named = |it: &Member| {
            let name = if it.name.is_empty() { &name } else { &it.name };
            it.peers.first().map(|peer| format!("{name}={peer}"))
        };
        let all: Vec<String> = members.iter().filter_map(named).collect();
        let server = self.launch(programs, (&name, client, peer), &all.join(","), "existing")?;
        while http::ask(client, ("GET", "/health"), b"").await.is_err() {
            sleep(LOOK).await;
        }
        let leader = self.leader().await?;
        let leads = |elector: &&Elector| elector.pid == leader;
        // A member that is removed ends, maybe before it answers.
        let asked = self.electors.iter().find(leads).context("a member that leads")?.address;
        let leaves = self.electors.iter().position(|elector| elector.pid != leader);
        let leaves = leaves.map(|position| format!("etcd{}", position + 1));
        let leaves = members.iter().find(|it| Some(&it.name) == leaves.as_ref());
        let remove = format!("{{\"ID\":\"{}\"}}", leaves.context("a member that follows")?.id);
        order(asked, "/v3/cluster/member/remove", &remove).await?;
        Ok(server)
    }

    /// The name and the two addresses of the member on `machine`.
    pub(super) fn member(&self, machine: usize) -> Result<(String, SocketAddr, SocketAddr)> {
        let found = self.doors.get(machine).zip(self.peers.get(machine));
        let (client, peer) = found.context("no such member")?;
        Ok((format!("etcd{}", machine + 1), *client, *peer))
    }

    /// Removes the member on `machine`, which has ended, and adds a new one with its addresses.
    pub(super) async fn renew_member(&self, machine: usize) -> Result<()> {
        let (name, _, peer) = self.member(machine)?;
        let (_, asked, _) = self.member((machine + 1) % NODES)?;
        let Members { members } = order(asked, "/v3/cluster/member/list", "{}").await?;
        let id = &members.iter().find(|it| it.name == name).context("no such member")?.id;
        for (path, body) in [
            ("/v3/cluster/member/remove", format!("{{\"ID\":\"{id}\"}}")),
            ("/v3/cluster/member/add", format!("{{\"peerURLs\":[\"http://{peer}\"]}}")),
        ] {
            // etcd refuses until its members have been connected for some seconds.
            let started = Instant::now();
            while let Err(error) = order(asked, path, &body).await {
                if started.elapsed() > START_TIMEOUT {
                    return Err(error);
                }
                sleep(RETRY).await;
            }
        }
        Ok(())
    }

    /// Starts the member on `machine`, for a cluster whose `state` is "new" or "existing".
    pub(super) fn launch_member(
        &self,
        programs: &Programs,
        machine: usize,
        state: &str,
    ) -> Result<Server> {
        let all =
            (1..).zip(&self.peers).map(|(number, peer)| format!("etcd{number}=http://{peer}"));
        let all = all.collect::<Vec<_>>().join(",");
        let (name, client, peer) = self.member(machine)?;
        self.launch(programs, (&name, client, peer), &all, state)
    }

    /// Starts a member.
    fn launch(
        &self,
        programs: &Programs,
        (name, client, peer): (&str, SocketAddr, SocketAddr),
        all: &str,
        state: &str,
    ) -> Result<Server> {
        let data = self.data().join(name);
        std::fs::create_dir_all(&data).with_context(|| format!("create {}", data.display()))?;
        let arguments = [
            format!("--name={name}"),
            format!("--data-dir={}", data.display()),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster={all}"),
            format!("--initial-cluster-state={state}"),
            "--logger=zap".to_owned(),
        ];
        // Its file is larger than its contents.
        let quota = self.max_bytes.map(|bytes| (4 * bytes).max(2 << 30));
        let quota = quota.map(|bytes| format!("--quota-backend-bytes={bytes}"));
        let arguments = arguments.into_iter().chain(quota);
        Server::start(name, self.log_file(name), &programs.etcd, arguments)
    }
}

/// Changes the members; the answer lists them.
async fn order(address: SocketAddr, path: &str, body: &str) -> Result<Members> {
    let answer = http::ask(address, ("POST", path), body.as_bytes()).await;
    let answer = answer.map_err(|setback| anyhow!("{path}: {}", setback.why()))?;
    serde_json::from_slice(&answer).with_context(|| format!("understand the answer to {path}"))
}

pub(super) fn http_callers(cell: Cell, doors: &[SocketAddr], known: u64) -> Vec<Caller> {
    let work = Rc::new(http_work(cell.work, known));
    spread(cell.clients, doors, |doors| Caller::Http(http::Caller::new(doors, Rc::clone(&work))))
}

/// Callers that share connections, each of which leads to one node.
pub(super) fn grpc_callers(cell: Cell, doors: &[SocketAddr], known: u64) -> Vec<Caller> {
    let work = Rc::new(grpc_work(cell.work, known));
    let channels = doors.iter().cycle().take(CHANNELS).map(|door| Rc::new(Channel::new(*door)));
    let channels: Vec<Rc<Channel>> = channels.collect();
    let clients = usize::try_from(cell.clients).unwrap_or(usize::MAX);
    let shared = channels.iter().cycle().take(clients);
    let caller = |channel| Caller::Grpc(grpc::Caller::new(Rc::clone(channel), Rc::clone(&work)));
    shared.map(caller).collect()
}

fn http_work(work: Work, known: u64) -> http::Work {
    let post = |path, body, check| http::Work { method: "POST", path, body, check };
    let range = |is_stale: bool| {
        let key = base64(key(known).as_bytes());
        let body: Bytes = format!("{{\"key\":\"{key}\",\"serializable\":{is_stale}}}").into();
        post("/v3/kv/range", Box::new(move |_| body.clone()), is_read_json)
    };
    match work {
        Work::Write | Work::Leader | Work::Watch | Work::Keys(_) => {
            let body = |number| format!("{{{}}}", pair_json(&key(number), number)).into();
            post("/v3/kv/put", Box::new(body), is_put_json)
        }
        Work::Read => range(false),
        Work::Stale | Work::Learner => range(true),
        Work::Bulk => post("/v3/kv/txn", Box::new(bulk_json), is_txn_json),
    }
}

/// Whether the member at `address` leads.
pub(super) async fn leads(address: SocketAddr) -> bool {
    let asked = http::ask(address, ("POST", "/v3/maintenance/status"), b"{}").await;
    asked.is_ok_and(|status| is_leaders(&status))
}

fn is_leaders(status: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Status<'a> {
        #[serde(borrow)]
        header: Header<'a>,
        leader: Option<&'a str>,
    }
    #[derive(Deserialize)]
    struct Header<'a> {
        member_id: &'a str,
    }
    serde_json::from_slice(status)
        .is_ok_and(|it: Status<'_>| it.leader == Some(it.header.member_id))
}

/// A key and a value as two members of an object.
fn pair_json(key: &str, number: u64) -> String {
    let value = value(number);
    format!("\"key\":\"{}\",\"value\":\"{}\"", base64(key.as_bytes()), base64(value.as_bytes()))
}

fn bulk_json(number: u64) -> Bytes {
    let put = |number| format!("{{\"requestPut\":{{{}}}}}", pair_json(&bulk_key(number), number));
    let puts: Vec<String> = bulk_numbers(number).map(put).collect();
    format!("{{\"success\":[{}]}}", puts.join(",")).into()
}

fn is_put_json(body: &[u8]) -> Result<(), &'static str> {
    #[derive(Deserialize)]
    struct Put<'a> {
        #[serde(borrow)]
        header: Header<'a>,
    }
    #[derive(Deserialize)]
    struct Header<'a> {
        revision: &'a str,
    }
    let put: Put<'_> = serde_json::from_slice(body).map_err(|_| UNREADABLE)?;
    granted(!put.header.revision.is_empty(), "not put")
}

fn is_read_json(body: &[u8]) -> Result<(), &'static str> {
    #[derive(Deserialize)]
    struct Range {
        #[serde(default)]
        kvs: Vec<IgnoredAny>,
    }
    let range: Range = serde_json::from_slice(body).map_err(|_| UNREADABLE)?;
    granted(range.kvs.len() == 1, "not one value")
}

fn is_txn_json(body: &[u8]) -> Result<(), &'static str> {
    #[derive(Deserialize)]
    struct Txn {
        #[serde(default)]
        succeeded: bool,
        #[serde(default)]
        responses: Vec<IgnoredAny>,
    }
    let txn: Txn = serde_json::from_slice(body).map_err(|_| UNREADABLE)?;
    granted(txn.succeeded && are_all(txn.responses.len()), "not all put")
}

fn are_all(count: usize) -> bool {
    u64::try_from(count).is_ok_and(|count| count == BULK_VALUES)
}

fn grpc_work(work: Work, known: u64) -> grpc::Work {
    let range = |serializable| {
        let key = key(known).into();
        let message = framed(&RangeRequest { key, serializable, ..Default::default() });
        grpc::Work {
            path: "/etcdserverpb.KV/Range",
            message: Box::new(move |_| message.clone()),
            check: is_read,
        }
    };
    match work {
        Work::Write | Work::Leader | Work::Watch | Work::Keys(_) => grpc::Work {
            path: "/etcdserverpb.KV/Put",
            message: Box::new(|number| framed(&put(key(number), number))),
            check: is_put,
        },
        Work::Read => range(false),
        Work::Stale | Work::Learner => range(true),
        Work::Bulk => grpc::Work {
            path: "/etcdserverpb.KV/Txn",
            message: Box::new(|number| framed(&bulk(number))),
            check: is_txn,
        },
    }
}

fn put(key: String, number: u64) -> PutRequest {
    PutRequest { key: key.into(), value: value(number).into() }
}

fn bulk(number: u64) -> TxnRequest {
    TxnRequest::of(bulk_numbers(number).map(|number| put(bulk_key(number), number)))
}

fn is_put(message: &[u8]) -> Result<(), &'static str> {
    let put = Headed::decode(message).map_err(|_| UNREADABLE)?;
    granted(put.header.is_some_and(|header| header.revision > 0), "not put")
}

fn is_read(message: &[u8]) -> Result<(), &'static str> {
    let range = RangeResponse::decode(message).map_err(|_| UNREADABLE)?;
    let is_there = range.kvs.first().is_some_and(|kv| !kv.value.is_empty());
    granted(range.kvs.len() == 1 && is_there, "not one value")
}

fn is_txn(message: &[u8]) -> Result<(), &'static str> {
    let txn = TxnResponse::decode(message).map_err(|_| UNREADABLE)?;
    granted(txn.succeeded && are_all(txn.responses.len()), "not all put")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_the_bytes_of_etcds_own_client() {
        let put = PutRequest { key: "k".into(), value: "ab".into() };
        assert_eq!(framed(&put)[..], [0, 0, 0, 0, 7, 0x0a, 1, b'k', 0x12, 2, b'a', b'b']);
        let stale = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        assert_eq!(framed(&stale)[..], [0, 0, 0, 0, 5, 0x0a, 1, b'k', 0x38, 1]);
        let txn = framed(&TxnRequest::of([put]));
        assert_eq!(txn[5..10], [0x12, 9, 0x12, 7, 0x0a]);
    }

    #[test]
    fn an_answer_must_say_that_it_was_applied() {
        // Header with cluster 1 and revision 9, then fields that are not read.
        assert!(is_put(&[0x0a, 4, 0x08, 1, 0x18, 9]).is_ok());
        assert!(is_put(&[0x0a, 2, 0x08, 1]).is_err() && is_put(&[]).is_err());
        assert!(is_read(&[0x12, 6, 0x0a, 1, b'k', 0x2a, 1, b'v', 0x20, 1]).is_ok());
        assert!(is_read(&[0x20, 0]).is_err());
        assert!(is_txn(&[0x10, 1]).is_err(), "nothing was put");
        let all: Vec<u8> = [0x10, 1].into_iter().chain([0x1a, 0].repeat(100)).collect();
        assert!(is_txn(&all).is_ok());
    }

    #[test]
    fn an_answer_in_json_must_say_so_too() {
        assert!(is_put_json(br#"{"header":{"cluster_id":"1","revision":"7"}}"#).is_ok());
        assert!(is_put_json(br#"{"error":"no leader"}"#).is_err());
        assert!(is_read_json(br#"{"header":{},"kvs":[{"key":"aw=="}],"count":"1"}"#).is_ok());
        assert!(is_read_json(br#"{"header":{}}"#).is_err());
        let responses = vec!["{\"response_put\":{}}"; 100].join(",");
        let all = format!("{{\"succeeded\":true,\"responses\":[{responses}]}}");
        assert!(is_txn_json(all.as_bytes()).is_ok());
        assert!(is_txn_json(br#"{"succeeded":true}"#).is_err());
    }

    #[test]
    fn the_leader_is_the_member_that_names_itself() {
        let status =
            |leader| format!("{{\"header\":{{\"member_id\":\"7\"}},{leader}\"dbSize\":\"9\"}}");
        assert!(is_leaders(status("\"leader\":\"7\",").as_bytes()));
        assert!(!is_leaders(status("\"leader\":\"8\",").as_bytes()));
        assert!(!is_leaders(status("").as_bytes()));
    }

    #[test]
    fn bodies_in_json_carry_what_they_should() {
        let bulk: serde_json::Value = serde_json::from_slice(&bulk_json(2)).unwrap();
        let puts = bulk["success"].as_array().unwrap();
        assert_eq!(puts.len(), 100);
        let put = &puts[0]["requestPut"];
        assert_eq!(put["key"], base64(bulk_key(200).as_bytes()));
        assert_eq!(put["value"], base64(value(200).as_bytes()));
    }
}

//! A cluster of members with etcd's flags, its operator, and a caller that keeps writing.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::http::Http;
use testkit::relay::{Filter, Relay};

use super::etcd_flags::{CERTIFY, shell};
use super::logins::must;
use super::member::Member;
use super::site::Site;
use crate::security::permissions::base64;
use crate::support::raw;

/// A cluster and its operator, who calls the first member.
pub(crate) struct Group {
    pub(crate) site: Site,
    pub(crate) members: Vec<Member>,
    pub(crate) scheme: &'static str,
    /// Where the load goes.
    ports: Arc<Mutex<Vec<u16>>>,
    /// The ports of wiped members. New ones take them, so addresses are used again.
    pub(crate) free: Vec<(u16, u16)>,
}

impl Group {
    pub(crate) fn of<const N: usize>(scheme: &'static str) -> Self {
        let mut site = Site::new();
        shell(&site, CERTIFY);
        let members = Member::all::<N>(&mut site, "m", scheme);
        for member in &members {
            member.start(&mut site, "");
        }
        Self::running(site, members.into(), scheme)
    }

    /// Three members that reach each other only through relays.
    pub(crate) fn behind(
        filter: impl Fn(&mut Vec<u8>, Instant) -> Duration + Send + Sync + 'static,
    ) -> (Self, [Relay; 3]) {
        let filter: Filter = Arc::new(filter);
        let mut site = Site::new();
        let mut members = Member::all::<3>(&mut site, "m", "http");
        let ports = members.each_ref().map(|it| it.peer_port);
        let relays =
            ports.map(|it| Relay::start(([127, 0, 0, 1], it).into(), filter.clone()).unwrap());
        for member in &mut members {
            let mut told = member.flags.split_off(member.flags.find("--initial").unwrap());
            for (port, relay) in ports.iter().zip(&relays) {
                told = told.replace(&format!("127.0.0.1:{port}"), &relay.address().to_string());
            }
            member.flags += &told;
            member.start(&mut site, "");
        }
        (Self::running(site, members.into(), "http"), relays)
    }

    /// The place of the member that leads.
    pub(crate) fn leader(&self) -> usize {
        let leads = |member: &Member| {
            let status = raw::post(member.port, "/v3/maintenance/status", "{}").json();
            status["leader"] == status["header"]["member_id"]
        };
        let turns = self.members.iter().cycle().inspect(|_| sleep(Duration::from_millis(20)));
        turns.take(3000).position(leads).unwrap() % self.members.len()
    }

    pub(crate) fn running(site: Site, members: Vec<Member>, scheme: &'static str) -> Self {
        members[0].put(&site);
        let group = Self { site, members, scheme, ports: Arc::default(), free: Vec::new() };
        group.wait_until_healthy();
        group
    }

    pub(crate) fn url(&self, port: u16) -> String {
        format!("{}://127.0.0.1:{port}", self.scheme)
    }

    pub(crate) fn ask(&self, call: &str, body: &Value) -> Value {
        self.members[0].serving(&self.site).ask(&format!("/v3/cluster/member/{call}"), body)
    }

    pub(crate) fn must(&self, call: &str, body: &Value) -> Value {
        must(&self.members[0].serving(&self.site), &format!("cluster/member/{call}"), body)
    }

    pub(crate) fn refuses(&self, call: &str, body: &Value, why: &str) {
        let answer = self.ask(call, body);
        assert!(answer["error"].as_str().is_some_and(|it| it.contains(why)), "{call}: {answer}");
    }

    pub(crate) fn listed(&self, member: &Member) -> Value {
        let (all, url) = (self.must("list", &json!({})), self.url(member.peer_port));
        all["members"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["peerURLs"][0] == *url)
            .unwrap()
            .clone()
    }

    pub(crate) fn why(&self, wanted: &str) {
        let line = format!("why --url {}", self.url(self.members[0].port));
        self.site.wait_until(&line, |it| {
            it.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted)
        });
    }

    /// A member with the flags that `etcdctl member add` prints. They have no token.
    pub(crate) fn plan(&mut self, name: &str) -> Member {
        let ports = &mut self.site.reserved;
        let (port, peer_port) = self.free.pop().unwrap_or_else(|| (ports.take(), ports.take()));
        let all =
            self.members.iter().map(|it| (&*it.name, it.peer_port)).chain([(name, peer_port)]);
        let all: Vec<_> = all.map(|(name, port)| format!("{name}={}", self.url(port))).collect();
        let more = format!("--initial-cluster {} --initial-cluster-state existing", all.join(","));
        Member::at(name.to_owned(), (self.scheme, port, peer_port), &more)
    }

    pub(crate) fn announce(&mut self, name: &str, is_learner: bool) -> (Member, Value) {
        let new = self.plan(name);
        let added = self.must(
            "add",
            &json!({ "peerURLs": [self.url(new.peer_port)], "isLearner": is_learner }),
        );
        (new, added["member"]["ID"].clone())
    }

    pub(crate) fn start(&mut self, member: Member) {
        member.start(&mut self.site, "");
        self.members.push(member);
    }

    /// Removes a member, and wipes it at once. Returns its id.
    pub(crate) fn remove(&mut self, at: usize) -> Value {
        let id = self.listed(&self.members[at])["ID"].clone();
        self.must("remove", &json!({ "ID": id }));
        self.wipe(at);
        let old = self.members.remove(at);
        self.free.push((old.port, old.peer_port));
        id
    }

    pub(crate) fn replace(&mut self, at: usize, name: &str) {
        self.remove(at);
        self.grow(&[name]);
    }

    pub(crate) fn grow(&mut self, names: &[&str]) {
        for name in names {
            let (new, _) = self.announce(name, false);
            self.start(new);
            self.wait_until_healthy();
        }
    }

    /// What `member` says when it does not start.
    pub(crate) fn refusal(&self, member: &Member, more: &str) -> String {
        shell(&self.site, &format!("! timeout 60 ./etcd {} {more} 2>&1", member.flags))
    }

    pub(crate) fn start_all(&mut self) {
        for member in &self.members {
            member.start(&mut self.site, "");
        }
    }

    pub(crate) fn wipe(&mut self, at: usize) {
        let name = &self.members[at].name;
        if self.site.running.contains_key(name) {
            self.site.kill(name);
        }
        fs::remove_dir_all(self.site.path(&format!("{name}.etcd"))).unwrap();
    }

    pub(crate) fn stop_all(&mut self) {
        while let Some(name) = self.site.running.keys().next().cloned() {
            self.site.kill(&name);
        }
    }

    /// As `etcdctl endpoint health` does.
    pub(crate) fn wait_until_healthy(&self) {
        *self.ports.lock().unwrap() = self.members.iter().map(|it| it.port).collect();
        for member in &self.members {
            let read = || {
                member.serving(&self.site).ask("/v3/kv/range", &json!({ "key": base64("health") }))
            };
            self.site.wait(&format!("{} votes", member.name), || read()["error"].is_null());
        }
    }
}

/// A caller that writes new keys at all members in turn, and keeps the confirmed ones.
pub(crate) struct Load(JoinHandle<BTreeSet<String>>);

impl Load {
    pub(crate) fn on(group: &Group) -> Self {
        let ports = Arc::downgrade(&group.ports);
        Self(thread::spawn(move || {
            let (http, mut confirmed) = (Http::default(), BTreeSet::new());
            let port_for =
                |turn| ports.upgrade()?.lock().unwrap().iter().copied().cycle().nth(turn);
            for (turn, port) in (0..usize::MAX).map_while(port_for).enumerate() {
                let key = base64(&format!("load/{turn}"));
                if http
                    .to(port)
                    .post("/v3/kv/put", &json!({ "key": key }))
                    .is_ok_and(|it| it.status == 200)
                {
                    confirmed.insert(key);
                }
                sleep(Duration::from_millis(5));
            }
            confirmed
        }))
    }

    pub(crate) fn check(self, group: &Group) {
        group.ports.lock().unwrap().clear();
        let confirmed = self.0.join().unwrap();
        assert!(confirmed.len() > 10, "{confirmed:?}");
        let range = json!({ "key": base64("load/"), "range_end": base64("load0") });
        for member in &group.members {
            let found = must(&member.serving(&group.site), "kv/range", &range);
            let keys = found["kvs"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["key"].as_str().unwrap().to_owned());
            assert_eq!(confirmed.difference(&keys.collect()).next(), None, "at {}", member.name);
        }
    }
}

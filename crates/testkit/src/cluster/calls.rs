//! Asks the nodes of a cluster, and waits for their states, wherever they run.

use paxosd_core::types::Role;
use serde_json::Value;

use super::Cluster;
use crate::config::Schema;
use crate::http::Caller;

impl<C: Schema> Cluster<C> {
    /// The proposer that leads; `None` while none does, or two think so.
    pub fn leader_now(&self) -> Option<String> {
        let mut proposers = self.names_of(Role::Proposer);
        proposers.retain(|name| self.runs(name));
        self.leader_of(&proposers)
    }

    /// The proposer that leads, once there is one.
    pub fn leader(&self) -> String {
        self.poll("one proposer leads", || self.leader_now())
    }

    /// Waits until every node that runs is healthy, a proposer leads, and no client is cut off.
    pub fn wait_serving(&self) {
        for name in self.running.keys().flat_map(|process| process.split(',')) {
            self.wait_healthy(name);
        }
        self.leader();
        for name in self.names_of(Role::Client).iter().filter(|name| self.runs(name)) {
            self.wait_connected(name);
        }
    }
}

impl<C: Schema, const HAS_PROCESSES: bool> Cluster<C, HAS_PROCESSES> {
    /// A caller of the API of `name`.
    pub fn node_caller(&self, name: &str) -> Caller {
        let (port, prefix) = self.entrance(name, "");
        self.caller(name, port).under(&prefix)
    }

    /// A caller of the monitor port of `name`.
    pub fn monitor(&self, name: &str) -> Caller {
        let node = self.node(name);
        self.caller(name, node.monitor_port).under(&self.prefix_of(node.role))
    }

    fn caller(&self, name: &str, port: u16) -> Caller {
        match self.addresses.get(name) {
            Some(address) => self.http.at(&address.to_string(), port),
            None => self.http.to(port),
        }
    }

    /// The port and the path at which `name` serves `path`. On a machine, only the peer port leads
    /// to all calls of the roles behind the client.
    pub fn entrance(&self, name: &str, path: &str) -> (u16, String) {
        let node = self.node(name);
        let prefix = self.prefix_of(node.role);
        (node.api_port + u16::from(!prefix.is_empty()), prefix + path)
    }

    /// What comes before each path of a node with `role`.
    fn prefix_of(&self, role: Role) -> String {
        if self.has_machines && role != Role::Client { format!("/{role}") } else { String::new() }
    }

    /// A caller of client 1 or 2.
    pub fn client(&self, number: u8) -> Caller {
        self.node_caller(&format!("client{number}"))
    }

    /// The state of a node with its newest events, from its monitor port; `None` while nobody
    /// answers.
    pub fn view_logs(&self, name: &str) -> Option<Value> {
        let answer = self.monitor(name).get("/view-logs").ok()?;
        (answer.status == 200).then_some(answer.json)
    }

    /// A number in a node's state; `None` while nobody answers, or it has none.
    pub fn number(&self, name: &str, field: &str) -> Option<u64> {
        self.view_logs(name)?[field].as_u64()
    }

    /// The status and body of a node's `/health`, from its monitor port; `None` while nobody
    /// answers.
    pub fn health(&self, name: &str) -> Option<(u16, Value)> {
        let answer = self.monitor(name).get("/health").ok()?;
        Some((answer.status, answer.json))
    }

    /// The one of `proposers` that leads; `None` while none does, or two think so.
    pub fn leader_of(&self, proposers: &[String]) -> Option<String> {
        let mut leading = proposers
            .iter()
            .filter(|name| self.view_logs(name).is_some_and(|state| state["is_leader"] == true));
        let leader = leading.next()?;
        leading.next().is_none().then(|| leader.clone())
    }

    /// Waits until the client `name` is not cut off. After a time without a leader, it is healthy
    /// but refuses writes until the next heartbeat.
    pub fn wait_connected(&self, name: &str) {
        let monitor = self.monitor(name);
        self.poll(&format!("{name} reaches a leader"), || {
            monitor.get("/readyz?connected").ok().filter(|answer| answer.status == 200)
        });
    }

    /// Waits until the first election is over. On a busy computer, a second one may follow at
    /// once, so all proposers must name the same leader in two looks.
    pub(super) fn wait_for_agreed_leader(&self) {
        let look = || {
            let states = self.names_of(Role::Proposer).into_iter().map(|name| {
                let state = self.view_logs(&name).filter(|it| it["in_election"] == false)?;
                state["current_leader"].as_u64()
            });
            states.reduce(|one, other| one.filter(|_| one == other))?
        };
        self.poll("the proposers agree on the leader", || look().filter(|it| look() == Some(*it)));
    }

    /// Waits until `name` is healthy.
    pub fn wait_healthy(&self, name: &str) {
        self.poll(&format!("{name} is healthy"), || {
            self.health(name).filter(|(status, _)| *status == 200)
        });
    }

    /// All values as `learner` delivers them, linearizable.
    pub fn values(&self, learner: &str) -> Vec<Value> {
        self.values_by(learner, "linearizable")
    }

    /// All values as `learner` delivers them.
    pub fn values_by(&self, learner: &str, consistency: &str) -> Vec<Value> {
        let caller = self.node_caller(learner);
        values_of_pages(|from| {
            let path = format!("/get-values?from={from}&limit=10000&consistency={consistency}");
            caller.get(&path).unwrap().json
        })
    }

    /// The values that all `learners` agree on, with the state hash that they agree on.
    pub fn agreed_values(&self, learners: &[&str]) -> Vec<Value> {
        let lists: Vec<Vec<Value>> = learners.iter().map(|learner| self.values(learner)).collect();
        for (learner, list) in learners.iter().zip(&lists) {
            let alike = list.iter().zip(&lists[0]).take_while(|(one, other)| one == other).count();
            assert!(
                *list == lists[0],
                "{learner} has {} values, {} has {}, and they are alike up to {alike}",
                list.len(),
                learners[0],
                lists[0].len(),
            );
        }
        self.wait_for_one_hash(learners);
        lists.into_iter().next().unwrap()
    }

    /// Waits until all `learners` have the same index and the same state hash.
    pub fn wait_for_one_hash(&self, learners: &[&str]) {
        self.poll("the learners have one state hash", || {
            let states: Vec<(Value, Value)> = learners
                .iter()
                .filter_map(|learner| self.view_logs(learner))
                .map(|state| (state["delivered_index"].clone(), state["state_hash"].clone()))
                .collect();
            let is_whole = states.len() == learners.len() && states[0].1.is_string();
            (is_whole && states.iter().all(|state| *state == states[0])).then_some(())
        });
    }

    /// Waits until the newest allowed format version is in force: its command takes a slot.
    pub fn wait_for_format(&self) {
        let config = serde_json::to_value(&self.config).unwrap();
        self.poll("the newest format version is in force", || {
            let health = self.health("learner1")?.1;
            let newest = [&health["format_version_max"], &config["cluster"]["format_max"]];
            (health["format_version"].is_u64() && newest.contains(&&health["format_version"]))
                .then_some(())
        });
    }

    /// Waits until every acceptor holds what was written: those beyond a quorum are told later.
    pub fn wait_for_spares(&self) {
        self.poll("every acceptor has the newest slot on disk", || {
            let slot = |id| self.number(&format!("acceptor{id}"), "durable_slot");
            let slots = (1..=3).map(slot).collect::<Option<Vec<u64>>>()?;
            slots.iter().all(|it| *it > 0 && *it == slots[0]).then_some(())
        });
    }
}

/// The values of all pages, which `page_from` reads from an index on. Index 1 must come first, and
/// each page must join the one before, or the gap of a restore.
pub fn values_of_pages(page_from: impl Fn(u64) -> Value) -> Vec<Value> {
    let mut values = Vec::new();
    let mut from = 1;
    loop {
        let page = page_from(from);
        if page["skipped"]["first_index"] == from {
            from = page["resume_index"].as_u64().unwrap();
            continue;
        }
        let Value::Array(found) = &page["values"] else { panic!("{page}") };
        assert_eq!(page["first_index"], from, "{}", page["next_index"]);
        if found.is_empty() {
            return values;
        }
        values.extend(found.iter().cloned());
        from += u64::try_from(found.len()).unwrap();
        assert_eq!(page["next_index"], from);
    }
}

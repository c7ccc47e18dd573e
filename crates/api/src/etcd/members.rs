//! Presents the cluster as a list of etcd members. Each client node is one member, and represents
//! its machine.

use std::time::Duration;

use paxosd_core::types::machines::{Entry, MemberId};
use paxosd_core::types::{NodeId, Role};
use paxosd_etcd::messages::{
    MemberInfo, MemberListResponse, MoveLeaderRequest, MoveLeaderResponse,
};
use paxosd_etcd::{Code, Error};
use paxosd_http::{Address, Caller};
use paxosd_node::advertised::listed_urls;
use paxosd_node::audit::Origin;
use paxosd_node::client::reason;
use paxosd_node::gossip::Call;
use paxosd_storage::member_table::TableEpoch;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::EtcdCall;
use super::admin::NO_LEADER_ERROR_TEXT;
use super::lease::server_stopped_error;

/// How long a call waits for the cluster id. After this time, its response has the id 0.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(1);

/// How long `MemberList` waits for each read of the revision, before it continues without it.
const MEMBER_LIST_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a waiting call polls for the cluster id, or for a new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl EtcdCall {
    /// Handles `MemberList`. The members come from the cluster's table of machines, or else from
    /// the client nodes that gossip knows.
    pub(super) async fn members(&self) -> Result<MemberListResponse, Error> {
        if let Some(listed) = Box::pin(self.member_list_from_table()).await {
            return listed;
        }
        let header = self.response_header(self.stale_revision().await?);
        let view = self.service.gossip.ask(Call::View).await.ok_or_else(server_stopped_error)?;
        let shared = &self.service.shared;
        let config = shared.config();
        let me = config.node(shared.me.id).unwrap_or(&shared.me);
        let mut nodes = vec![(me.id, Address::new(&me.host, me.api_port))];
        let directory = shared.peers.known().clone();
        nodes.extend(directory.with_role(Role::Client).map(|peer| (peer.id, peer.address.clone())));
        nodes.sort_unstable();
        let urls = |address: Address| vec![format!("{}://{address}", config.scheme())];
        let members = nodes.into_iter().map(|(id, address)| {
            let mut member = MemberInfo {
                ID: id.get().into(),
                name: shared.name_of(id),
                peerURLs: urls(shared.called_at(&address.host, address.port)),
                clientURLs: urls(address),
                isLearner: false,
            };
            if let Some(machine) = config.machine_of(&member.name) {
                member.name.clone_from(machine.member_name.as_ref().unwrap_or(&machine.name));
                let last_urls = self.service.last_advertised_client_urls.borrow();
                member.clientURLs = listed_urls((&config, me), &view, machine, &last_urls);
            }
            member
        });
        Ok(MemberListResponse { header, members: members.collect() })
    }

    /// Lists the members from the newest table of machines that this node knows. Returns `None` if
    /// the cluster has no such table.
    async fn member_list_from_table(&self) -> Option<Result<MemberListResponse, Error>> {
        let shared = &self.service.shared;
        let kv = &self.service.kv;
        shared.member_table()?;
        // Do a linearizable read first, so that this node knows every finished membership change.
        // If the read fails for lack of a quorum, list the last known members.
        kv.revision(true, MEMBER_LIST_READ_TIMEOUT).await.ok();
        let epoch = TableEpoch::of(&shared.member_table()?);
        // Callers wipe a machine's data as soon as it is no longer listed. So keep listing removed
        // machines until a slot of the new epoch is delivered, which shows that a quorum has that
        // epoch.
        let is_settled = kv
            .summary()
            .await
            .is_some_and(|summary| summary.delivered_slot > epoch.epoch().seal().get());
        Some(
            self.member_list_of_epoch(
                &epoch,
                if is_settled { &[] } else { &epoch.table().removed },
            )
            .await,
        )
    }

    /// Lists the machines of `epoch` as members, together with the removed machines in `leaving`.
    pub(super) async fn member_list_of_epoch(
        &self,
        epoch: &TableEpoch,
        leaving: &[Entry],
    ) -> Result<MemberListResponse, Error> {
        let view = self.service.gossip.ask(Call::View).await.ok_or_else(server_stopped_error)?;
        let shared = &self.service.shared;
        let config = shared.config();
        let last_urls = self.service.last_advertised_client_urls.borrow().clone();
        let member = |entry: &Entry| {
            let machine = config.machine(&entry.machine.name).filter(|_| entry.has_started);
            MemberInfo {
                ID: entry.id.0,
                // etcd's tools recognize a member that has not started by its empty name.
                name: if entry.has_started { entry.machine.etcd_name() } else { "" }.to_owned(),
                peerURLs: vec![config.peer_url(&entry.machine.address).to_string()],
                clientURLs: machine.map_or_default(|machine| {
                    listed_urls((&config, &shared.me), &view, machine, &last_urls)
                }),
                isLearner: entry.is_learner_in(epoch.epoch()) && !leaving.contains(entry),
            }
        };
        let members = epoch.table().entries.iter().chain(leaving).map(member).collect();
        // Fall back to revision 0, because a member that has just removed itself may reach no
        // learner.
        let revision =
            self.service.kv.revision(false, MEMBER_LIST_READ_TIMEOUT).await.unwrap_or_default();
        Ok(MemberListResponse { header: self.response_header(revision), members })
    }

    /// Returns whether this machine is a learner in etcd's sense: a member that waits to be
    /// promoted.
    pub(super) fn is_etcd_learner(&self) -> bool {
        self.service.shared.member_table().is_some_and(|member_table| {
            member_table
                .table()
                .numbered(member_table.own().number)
                .is_some_and(|entry| entry.is_learner_in(member_table.epoch()))
        })
    }

    /// Rejects an anonymous caller's change of the cluster, unless `api.admin_calls` is set.
    pub(super) fn check_admin_call_allowed(&self) -> Result<(), Error> {
        if self.caller.caller == Caller::Anybody && !self.service.shared.config().api.admin_calls {
            let text = "changes of the cluster need a token, or api.admin_calls: true";
            return Err(Error::new(Code::PermissionDenied, text));
        }
        Ok(())
    }

    /// Returns the member id of the machine whose proposer leads. In a cluster without machines,
    /// this is the proposer's own id, which is not in the member list.
    pub(super) fn leader_member_id(&self) -> Option<u64> {
        let shared = &self.service.shared;
        let leader = shared.leader_node()?;
        let client = shared.config().node_on_machine_of(leader, Role::Client);
        Some(shared.member_id(client.unwrap_or(leader)))
    }

    /// Handles `MoveLeader`: asks the leader to hand over, and waits until this node sees the new
    /// leader. As in etcd, the call must be sent to the current leader's machine.
    pub(super) async fn move_leader(
        &self,
        request: &MoveLeaderRequest,
    ) -> Result<MoveLeaderResponse, Error> {
        let shared = &self.service.shared;
        let config = shared.config();
        if config.machines.is_empty() {
            return Err(Error::unimplemented(
                "this call without machines; use `paxosd members lead NAME`",
            ));
        }
        self.check_admin_call_allowed()?;
        let refused = |text| Error::new(Code::FailedPrecondition, text);
        let leader = shared.leader_node().and_then(|leader| config.node(leader));
        let leader = leader.ok_or_else(|| Error::unavailable(NO_LEADER_ERROR_TEXT))?;
        if config.node_on_machine_of(leader.id, Role::Client) != Some(shared.me.id) {
            return Err(refused("etcdserver: not leader"));
        }
        let target =
            shared.member_table().map_or(NodeId::new(request.targetID).ok(), |member_table| {
                let machine = &member_table.table().member(MemberId(request.targetID))?.machine;
                machine.votes_in(member_table.epoch()).then(|| machine.client())
            });
        let target =
            target.filter(|node| config.node_on_machine_of(*node, Role::Client) == Some(*node));
        let successor = target.and_then(|node| config.node_on_machine_of(node, Role::Proposer));
        let successor = successor.ok_or_else(|| refused("etcdserver: bad leader transferee"))?;
        Origin::name_object(Some(shared.name_of(successor)));
        self.appoint(leader.id, successor).await?;
        let has_taken_over = async {
            while shared.leader_node() != Some(successor) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(self.timeout(), has_taken_over).await.map_err(|_| Error::timed_out())?;
        // A proposer can miss its appointment and still win the election, for example just after
        // its start. Only a request that it handles as the leader is sure to pin it.
        self.appoint(successor, successor).await?;
        Ok(MoveLeaderResponse::default())
    }

    /// Asks the proposer `leader` to hand over to `successor`.
    async fn appoint(&self, leader: NodeId, successor: NodeId) -> Result<(), Error> {
        let shared = &self.service.shared;
        let to = shared.config().node(leader).map(|node| Address::new(&node.host, node.api_port));
        let to = to.ok_or_else(|| Error::unavailable(NO_LEADER_ERROR_TEXT))?;
        let body = json!({ "leader": shared.name_of(successor) }).to_string().into();
        let reply = shared.http.post_json(&to, "/members/leader", body, self.timeout()).await;
        let reply = reply.map_err(|_| Error::timed_out())?;
        if reply.status.is_success() {
            Ok(())
        } else {
            Err(reason(&reply.body).map_or_else(Error::timed_out, Error::unavailable))
        }
    }

    /// Fetches the cluster id from a learner, and stores it. Concurrent calls share one query.
    /// After a failure, the next call tries again.
    pub(super) async fn fetch_cluster_id(&self) {
        let service = &self.service;
        let learned = service.cluster_id.get_or_try_init(async || {
            loop {
                match service.kv.summary().await {
                    Some(summary) => return Ok(summary.cluster_id),
                    None if service.shared.is_cut_off() => return Err(()),
                    None => sleep(POLL_INTERVAL).await,
                }
            }
        });
        timeout(CLUSTER_ID_TIMEOUT, learned).await.ok();
    }
}

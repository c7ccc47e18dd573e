//! Requests admission to a running cluster for this machine, before any of its nodes starts. The
//! members handle the request in `node::machines::joins`.

mod peer_calls;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, StatusCode};
use paxosd_config::{Config, MachineConfig};
use paxosd_core::paxos::machines::{LocalMemberTable, Peers};
use paxosd_core::types::Role;
use paxosd_core::types::machines::PeerAddress;
use paxosd_http::{Address, Tls};
use paxosd_node::access::{self, Access};
use paxosd_node::client::reason;
use paxosd_node::machines::joins::{CALL_TIMEOUT, JoinRequest, JoinResponse, PATH};
use paxosd_node::machines::{dialled, etcd_cluster_id};
use paxosd_storage::member_table::TableEpoch;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::peer_calls::PeerCallHandler;
use crate::connect::client::anonymous_client;
use crate::connect::nodes::reports::WAITING_TO_JOIN_PREFIX;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::token;
use crate::services::waiting_ports::{Wait, serve_ports_while_waiting};

/// The pause between two rounds of join requests, and between the requests to two peers.
const JOIN_REQUEST_INTERVAL: Duration = Duration::from_millis(300);

/// Once one peer has responded to a join request, how long to wait for each further peer.
const FURTHER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long refusals are retried. The peers may not have learned yet that this machine was added.
const RETRY_REFUSALS_FOR: Duration = Duration::from_secs(5);

// The reasons that health checks report while this machine waits to join.
const WAIT_REASON_ASKING_PEERS: &str = "it asks the other members";

const WAIT_REASON_NO_MACHINE_TABLE: &str = "the members have no table of machines, as after a \
    restore; this machine starts from its file in a few seconds";

const WAIT_REASON_NOT_ADDED: &str = "the members do not know this machine yet";

/// The hint for a join request that has failed with a certificate error.
const AUTO_TLS_HINT: &str = "with --peer-auto-tls, copy node.key from the data directory of a \
    member, and start again";

/// What to do if the cluster that this machine is told to join consists of etcd's members.
const JOIN_ETCD_HINT: &str = "paxosd cannot join an etcd. Run this member with etcd, and then \
    change all members to paxosd together; see docs/operate/takeover.md";

/// A machine that asks a running cluster to admit it. The cluster responds with its table of
/// machines.
pub(crate) struct JoiningMachine<'a> {
    pub(crate) config: &'a Config,
    /// This machine's entry in `config`.
    pub(crate) own_machine: &'a MachineConfig,
    /// Whether this machine must join under the machine number of `own_machine`. If false, the
    /// cluster assigns the number.
    pub(crate) has_fixed_machine_number: bool,
    /// The addresses to which join requests are sent.
    pub(crate) peers: Vec<PeerAddress>,
}

/// The outcome of a join request to one peer. If the peers disagree, the outcome that comes last in
/// this enum wins.
enum JoinOutcome {
    /// The peer gave no usable response, for this reason.
    Silent(String),
    /// The peer does not accept this machine's certificate, for this reason.
    Forbidden(String),
    /// The peer belongs to another cluster, or its entry for this machine does not match.
    OtherCluster,
    /// The peer's cluster does not record its machines in the replicated log (the table of
    /// machines).
    NoTable,
    /// The peer's table of machines does not list this machine.
    NotAdded,
    /// The peer cannot admit this machine at the moment, for this reason.
    NotNow(String),
    /// The peer at this address has admitted this machine, and sent the cluster's table of
    /// machines.
    Welcome(Box<LocalMemberTable>, Address),
}

impl JoiningMachine<'_> {
    /// Repeats the join request until a member gives a definite response, or SIGTERM or SIGINT
    /// arrives. If the member's table lists this machine, stores that table in `received_table`.
    pub(crate) fn join(
        mut self,
        received_table: &mut Option<LocalMemberTable>,
    ) -> Result<Peers, Failure> {
        let listed = self.config.lines().into_iter().flatten().map(|it| it.address);
        self.peers.extend(listed.filter(|peer| !self.peers.contains(peer)).collect::<Vec<_>>());
        let joining = Box::pin(self.retry_until_admitted_or_refused());
        Ok(block_on(Wait::JOIN.until_signal(joining))?.into_start_input(received_table))
    }

    /// Asks each peer once, without retrying. This is for a machine that already has data. Such a
    /// machine must start regardless of the result, because the quorum may need it.
    pub(crate) fn try_join_once(self, received_table: &mut Option<LocalMemberTable>) -> Peers {
        let asked = block_on(async {
            let request = self
                .open_ports_and_build_request(&watch::Sender::new(
                    WAIT_REASON_ASKING_PEERS.to_owned(),
                ))
                .await?;
            Ok(timeout(RETRY_REFUSALS_FOR, self.send_join_to_all_peers(&request)).await)
        });
        if let Ok(Ok(Ok(verdict))) = asked {
            verdict.into_start_input(received_table)
        } else {
            Peers::Silent
        }
    }

    /// Repeats rounds of join requests until the outcome is definite, and reports the reason for
    /// the wait.
    async fn retry_until_admitted_or_refused(&self) -> Result<JoinOutcome, Failure> {
        let reason = watch::Sender::new(WAIT_REASON_ASKING_PEERS.to_owned());
        let request = self.open_ports_and_build_request(&reason).await?;
        let mut last_reported_at = None::<Instant>;
        let mut first_refused_at = None;
        let mut lacked_table = false;
        loop {
            let verdict = self.send_join_to_all_peers(&request).await?;
            let lacks_table = matches!(verdict, JoinOutcome::NoTable);
            let is_newly_without_table = lacks_table && !lacked_table;
            lacked_table = lacks_table;
            let mut may_lag =
                || first_refused_at.get_or_insert_with(Instant::now).elapsed() < RETRY_REFUSALS_FOR;
            let why = match verdict {
                JoinOutcome::Welcome(_, ref peer) => {
                    return self.check_peer_accepts_node_key(peer).await.map(|()| verdict);
                }
                // A machine with a fixed number sends join requests here because it was added to
                // the cluster's table of machines. So if the peer has no such table, the peer lags
                // behind, or the cluster was restored. Retry for a while.
                JoinOutcome::NoTable if self.has_fixed_machine_number && may_lag() => {
                    WAIT_REASON_NO_MACHINE_TABLE.to_owned()
                }
                JoinOutcome::NotAdded | JoinOutcome::OtherCluster if may_lag() => {
                    WAIT_REASON_NOT_ADDED.to_owned()
                }
                JoinOutcome::NoTable | JoinOutcome::NotAdded | JoinOutcome::OtherCluster => {
                    return Ok(verdict);
                }
                JoinOutcome::Silent(why)
                | JoinOutcome::Forbidden(why)
                | JoinOutcome::NotNow(why) => why,
            };
            if is_newly_without_table
                || last_reported_at.is_none_or(|at| at.elapsed() > CALL_TIMEOUT)
            {
                output::print_to_stderr(&format!("waiting to join the cluster: {why}"));
                last_reported_at = Some(Instant::now());
            }
            reason.send_replace(why);
            sleep(JOIN_REQUEST_INTERVAL).await;
        }
    }

    /// Opens the ports of this machine, and returns the join request to send. The ports are served
    /// until the runtime is dropped, and report `reason` to callers.
    async fn open_ports_and_build_request(
        &self,
        reason: &watch::Sender<String>,
    ) -> Result<JoinRequest, Failure> {
        let Self { config, own_machine: own, has_fixed_machine_number: has_number, .. } = *self;
        let line = own.line().ok_or_else(|| {
            Failure::new(Exit::Usage, "a machine with `api_ports` cannot join by call")
        })?;
        let key_file =
            Some(&config.api.node_key_file).filter(|path| !has_number && !path.is_empty());
        let secret = token::generate_secret();
        let access = self.load_credentials()?;
        let handler = PeerCallHandler {
            join_secret: secret.clone(),
            node_key_file: key_file.map(PathBuf::from),
            awaited_cluster: (!has_number).then(|| config.cluster.name.clone()),
            guard: access.guard(),
        };
        serve_ports_while_waiting(config, own, &access, Arc::new(handler), reason).await?;
        let name =
            if has_number { line.member_name.clone() } else { Some(line.etcd_name().to_owned()) };
        Ok(JoinRequest {
            address: line.address,
            number: has_number.then_some(line.number),
            name,
            secret,
        })
    }

    /// Sends `request` to the other peers, one more after each `JOIN_REQUEST_INTERVAL`, and returns
    /// the outcome with the highest `precedence`.
    ///
    /// Unlike a client's failover, this round does not end at the first response: a peer that lags
    /// may refuse a machine that another peer already admits.
    async fn send_join_to_all_peers(&self, request: &JoinRequest) -> Result<JoinOutcome, Failure> {
        let tls = &self.load_credentials()?.tls();
        let others = self.peers.iter().filter(|peer| !peer.is(&request.address));
        let asked = (0..).zip(others).map(|(turn, peer)| async move {
            sleep(JOIN_REQUEST_INTERVAL * turn).await;
            self.send_join_request(tls.clone(), dialled(peer), request).await
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut best = JoinOutcome::Silent("it knows no other member".to_owned());
        let mut wait = Duration::MAX;
        while let Ok(Some(verdict)) = timeout(wait, asked.next()).await {
            best = std::cmp::max_by_key(best, verdict, JoinOutcome::precedence);
            match best {
                JoinOutcome::Welcome(..) => break,
                JoinOutcome::Silent(_) | JoinOutcome::Forbidden(_) => {}
                JoinOutcome::OtherCluster
                | JoinOutcome::NoTable
                | JoinOutcome::NotAdded
                | JoinOutcome::NotNow(_) => wait = FURTHER_RESPONSE_TIMEOUT,
            }
        }
        Ok(best)
    }

    async fn send_join_request(
        &self,
        tls: Tls,
        peer: Address,
        request: &JoinRequest,
    ) -> JoinOutcome {
        let path = format!("/proposer{PATH}");
        let body = json!(request).to_string();
        let mut post = Request::new(body.into());
        *post.method_mut() = Method::POST;
        post.headers_mut().insert(CONTENT_TYPE, paxosd_http::body::JSON);
        let client = anonymous_client(tls);
        let reply = match client.exchange(&peer, &path, post, 3 * CALL_TIMEOUT).await {
            Ok(reply)
                if reply.status == StatusCode::NOT_FOUND
                    && etcd_cluster_id(&client, &peer).await.is_some() =>
            {
                return JoinOutcome::Silent(format!("{peer} still runs etcd; {JOIN_ETCD_HINT}"));
            }
            // The peer runs an older version, which has no route for joins.
            Ok(reply) if reply.status == StatusCode::NOT_FOUND => return JoinOutcome::NoTable,
            Ok(reply) => reply,
            Err(fault) if fault.is_certificate && !self.has_fixed_machine_number => {
                return JoinOutcome::Silent(format!("{}\n  hint: {AUTO_TLS_HINT}", fault.error));
            }
            Err(fault) => return JoinOutcome::Silent(fault.error.to_string()),
        };
        match serde_json::from_slice(&reply.body) {
            Ok(JoinResponse::Welcome(epoch, number)) => self
                .member_table_if_entry_matches(&epoch, number)
                .map_or(JoinOutcome::OtherCluster, |table| {
                    JoinOutcome::Welcome(Box::new(table), peer)
                }),
            Ok(JoinResponse::NoTable(name)) if name == self.config.cluster.name => {
                JoinOutcome::NoTable
            }
            Ok(JoinResponse::NoTable(_)) => JoinOutcome::OtherCluster,
            Ok(JoinResponse::NotAdded) => JoinOutcome::NotAdded,
            Ok(JoinResponse::NotNow(why)) => JoinOutcome::NotNow(format!("{peer} says: {why}")),
            Err(_) => match reason(&reply.body).unwrap_or(reply.status.to_string()) {
                // The peer is waiting to join too. Do not quote its reason, which may in turn quote
                // the reason of this machine.
                why if why.contains(WAITING_TO_JOIN_PREFIX) => {
                    JoinOutcome::Silent(format!("{peer} waits too"))
                }
                why if reply.status == StatusCode::FORBIDDEN => {
                    JoinOutcome::Forbidden(format!("{peer} refuses this machine: {why}"))
                }
                why => JoinOutcome::Silent(format!("{peer} says: {why}")),
            },
        }
    }

    /// Builds this machine's copy of the table of machines from a peer's response, which assigns
    /// this machine `number`. Returns `None` if the table's entry with that number does not match
    /// this machine.
    fn member_table_if_entry_matches(
        &self,
        epoch: &TableEpoch,
        number: u64,
    ) -> Option<LocalMemberTable> {
        let own = epoch.table().numbered(number)?.machine.clone();
        if !self.has_fixed_machine_number {
            // Pass an empty list as the configured machines. Their numbers were derived locally
            // from etcd's flags, and may differ from the numbers that the cluster uses.
            return LocalMemberTable::new(epoch.epoch().clone(), own, &[]);
        }
        let fits = own.nodes == self.own_machine.line()?.nodes
            && epoch.epoch().cluster == self.config.cluster.name;
        LocalMemberTable::new(epoch.epoch().clone(), own, &self.config.lines()?).filter(|_| fits)
    }

    /// Fails if `peer` refuses this machine's node key, the shared secret with which nodes
    /// authenticate each other. The cluster sends that key only once, so a member that has lost its
    /// disk does not get it again.
    async fn check_peer_accepts_node_key(&self, peer: &Address) -> Result<(), Failure> {
        if self.has_fixed_machine_number || !self.config.tls.ca_file.is_empty() {
            return Ok(());
        }
        let client = anonymous_client(Tls::default()).showing(self.load_credentials()?.bearer());
        if client
            .get(peer, "/peer/users", CALL_TIMEOUT)
            .await
            .is_ok_and(|reply| reply.status == StatusCode::FORBIDDEN)
        {
            return Err(Failure::new(
                Exit::Refused,
                "this member has joined before, and has lost the key of the nodes",
            )
            .hint(
                "copy node.key from the data directory of another member, or run `etcdctl member \
                 remove` and `etcdctl member add`",
            ));
        }
        Ok(())
    }

    /// Loads the credentials from their files. They are not cached, because the cluster may have
    /// delivered a key in the meantime.
    fn load_credentials(&self) -> Result<Access, Failure> {
        let found =
            access::read(self.config, self.config.named(&self.own_machine.node_name(Role::Client)));
        found.map(Access::new).map_err(|why| Failure::new(Exit::Error, why))
    }
}

impl JoinOutcome {
    /// Converts this outcome into the input of the core's `Start::decide`. A table that came with
    /// the outcome is stored in `received_table`.
    fn into_start_input(self, received_table: &mut Option<LocalMemberTable>) -> Peers {
        match self {
            Self::Silent(_) | Self::Forbidden(_) => Peers::Silent,
            Self::NoTable => Peers::NoTable,
            Self::OtherCluster | Self::NotAdded | Self::NotNow(_) => Peers::NotListed,
            Self::Welcome(member_table, _) => {
                *received_table = Some(*member_table);
                Peers::Listed
            }
        }
    }

    /// Ranks the outcomes. If the peers disagree, the highest rank wins.
    const fn precedence(&self) -> u8 {
        match self {
            Self::Silent(_) => 0,
            Self::Forbidden(_) => 1,
            Self::OtherCluster => 2,
            Self::NoTable => 3,
            Self::NotAdded => 4,
            Self::NotNow(_) => 5,
            Self::Welcome(..) => 6,
        }
    }
}

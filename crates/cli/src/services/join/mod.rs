//! Asks a running cluster to let this machine in, before any of its nodes starts. The other side
//! is in `node::machines::joins`.

mod ports;

use std::path::PathBuf;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, StatusCode};
use paxosd_config::{Config, MachineConfig};
use paxosd_core::paxos::machines::{Peers, Roster};
use paxosd_core::types::Role;
use paxosd_core::types::machines::PeerAddress;
use paxosd_http::{Address, Tls};
use paxosd_node::access::{self, Access};
use paxosd_node::client::reason;
use paxosd_node::machines::dialled;
use paxosd_node::machines::joins::{CALL_TIMEOUT, JoinRequest, JoinResponse, PATH};
use paxosd_storage::roster::TableEpoch;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::ports::Callback;
use crate::connect::client::anonymous_client;
use crate::connect::nodes::reports::WAITS_BECAUSE;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::wait_for;
use crate::services::token;

/// The pause between two rounds of questions, and between the questions to two peers.
const PAUSE: Duration = Duration::from_millis(300);

/// How long a peer may be silent while another one says that there is no table.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long the peers may say that the machine was not added. They may not have heard of it yet.
const REFUSED_MAX: Duration = Duration::from_secs(5);

const ASKS: &str = "it asks the other members";

const NO_TABLE: &str = "the members have no table of machines, as after a restore; this machine \
                        starts from its file in a few seconds";

const NOT_ADDED: &str = "the members do not know this machine yet";

const AUTO_TLS: &str = "with --peer-auto-tls, copy node.key from the data directory of a member, \
                        and start again";

/// A machine that asks for its place in the table.
pub(crate) struct Joining<'a> {
    pub(crate) config: &'a Config,
    pub(crate) own: &'a MachineConfig,
    /// Whether it can only be the machine with the number of `own`.
    pub(crate) has_number: bool,
    pub(crate) peers: Vec<PeerAddress>,
}

/// What the peers have said in one round, the most important last.
enum Verdict {
    Silent(String),
    OtherCluster,
    NoTable,
    NotAdded,
    NotNow(String),
    Welcome(Box<Roster>, Address),
}

impl Joining<'_> {
    /// Waits until a member answers for certain. If its table has this machine, sets `told`.
    pub(crate) fn join(mut self, told: &mut Option<Roster>) -> Result<Peers, Failure> {
        let listed = self.config.lines().into_iter().flatten().map(|it| it.address);
        self.peers.extend(listed.filter(|it| !self.peers.contains(it)).collect::<Vec<_>>());
        wait_for(async {
            // The first process of a container gets no signal that it does not ask for.
            let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()]
                .map(|kind| signal(kind).map_err(|it| Failure::io("watch for signals", &it)));
            let (mut terminate, mut interrupt) = (terminate?, interrupt?);
            tokio::select! {
                joined = Box::pin(self.insist()) => return joined.map(|it| it.into_fact(told)),
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            Err(Failure::new(Exit::Unavailable, "stopped before it had joined the cluster"))
        })
    }

    /// Asks once. A machine with data starts in any case, because the quorum may need it.
    pub(crate) fn try_once(self, told: &mut Option<Roster>) -> Peers {
        let asked = wait_for(async {
            let request = self.listen(&watch::Sender::new(ASKS.to_owned())).await?;
            Ok(timeout(REFUSED_MAX, self.ask_all(&request)).await)
        });
        if let Ok(Ok(Ok(verdict))) = asked { verdict.into_fact(told) } else { Peers::Silent }
    }

    async fn insist(&self) -> Result<Verdict, Failure> {
        let reason = watch::Sender::new(ASKS.to_owned());
        let request = self.listen(&reason).await?;
        let (mut told_at, mut refused_at, mut lacked_table) = (None::<Instant>, None, false);
        loop {
            let verdict = self.ask_all(&request).await?;
            let lacks_table = matches!(verdict, Verdict::NoTable);
            let is_news = lacks_table && !lacked_table;
            lacked_table = lacks_table;
            let mut may_lag =
                || refused_at.get_or_insert_with(Instant::now).elapsed() < REFUSED_MAX;
            let why = match verdict {
                Verdict::Welcome(_, ref peer) => {
                    return self.check_key(peer).await.map(|()| verdict);
                }
                // A call has added it, so either that peer lags, or the cluster was restored.
                Verdict::NoTable if self.has_number && may_lag() => NO_TABLE.to_owned(),
                Verdict::NotAdded | Verdict::OtherCluster if may_lag() => NOT_ADDED.to_owned(),
                Verdict::NoTable | Verdict::NotAdded | Verdict::OtherCluster => return Ok(verdict),
                Verdict::Silent(why) | Verdict::NotNow(why) => why,
            };
            if is_news || told_at.is_none_or(|at| at.elapsed() > CALL_TIMEOUT) {
                output::complain(&format!("waiting to join the cluster: {why}"));
                told_at = Some(Instant::now());
            }
            reason.send_replace(why);
            sleep(PAUSE).await;
        }
    }

    /// Serves the ports for as long as this runtime lives. They tell callers the `reason`.
    async fn listen(&self, reason: &watch::Sender<String>) -> Result<JoinRequest, Failure> {
        let Self { config, own, has_number, .. } = *self;
        let line = own.line().ok_or_else(|| {
            Failure::new(Exit::Usage, "a machine with `api_ports` cannot join by call")
        })?;
        let key_file = Some(&config.api.node_key_file).filter(|it| !has_number && !it.is_empty());
        let secret = token::secret();
        let callback = Callback { secret: secret.clone(), key_file: key_file.map(PathBuf::from) };
        ports::serve((config, own, &self.access()?), callback, reason).await?;
        let name =
            if has_number { line.member_name.clone() } else { Some(line.etcd_name().to_owned()) };
        Ok(JoinRequest {
            address: line.address,
            number: has_number.then_some(line.number),
            name,
            secret,
        })
    }

    /// Sends `request` to the other peers, one more after each `PAUSE`, and returns the verdict
    /// with the highest weight.
    ///
    /// Unlike a client's failover, this round does not end at the first response: a peer that lags
    /// may refuse a machine that another peer already admits.
    async fn ask_all(&self, request: &JoinRequest) -> Result<Verdict, Failure> {
        let tls = &self.access()?.tls();
        let others = self.peers.iter().filter(|it| !it.is(&request.address));
        let asked = (0..).zip(others).map(|(turn, peer)| async move {
            sleep(PAUSE * turn).await;
            self.ask(tls.clone(), dialled(peer), request).await
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (mut best, mut wait) =
            (Verdict::Silent("it knows no other member".to_owned()), Duration::MAX);
        while let Ok(Some(verdict)) = timeout(wait, asked.next()).await {
            best = std::cmp::max_by_key(best, verdict, Verdict::weight);
            match best {
                Verdict::Welcome(..) => break,
                Verdict::Silent(_) => {}
                Verdict::OtherCluster
                | Verdict::NoTable
                | Verdict::NotAdded
                | Verdict::NotNow(_) => wait = SILENCE_MAX,
            }
        }
        Ok(best)
    }

    async fn ask(&self, tls: Tls, peer: Address, request: &JoinRequest) -> Verdict {
        let (path, body) = (format!("/proposer{PATH}"), json!(request).to_string());
        let mut post = Request::new(body.into());
        *post.method_mut() = Method::POST;
        post.headers_mut().insert(CONTENT_TYPE, paxosd_http::body::JSON);
        let reply = match anonymous_client(tls).exchange(&peer, &path, post, 3 * CALL_TIMEOUT).await
        {
            // It runs an older version.
            Ok(reply) if reply.status == StatusCode::NOT_FOUND => return Verdict::NoTable,
            Ok(reply) => reply,
            Err(fault) if fault.is_certificate && !self.has_number => {
                return Verdict::Silent(format!("{}\n  hint: {AUTO_TLS}", fault.error));
            }
            Err(fault) => return Verdict::Silent(fault.error.to_string()),
        };
        match serde_json::from_slice(&reply.body) {
            Ok(JoinResponse::Welcome(epoch, number)) => self
                .roster(&epoch, number)
                .map_or(Verdict::OtherCluster, |it| Verdict::Welcome(Box::new(it), peer)),
            Ok(JoinResponse::NoTable(name)) if name == self.config.cluster.name => Verdict::NoTable,
            Ok(JoinResponse::NoTable(_)) => Verdict::OtherCluster,
            Ok(JoinResponse::NotAdded) => Verdict::NotAdded,
            Ok(JoinResponse::NotNow(why)) => Verdict::NotNow(format!("{peer} says: {why}")),
            Err(_) => Verdict::Silent(match reason(&reply.body) {
                // Its reason may quote that of this machine.
                Some(why) if why.contains(WAITS_BECAUSE) => format!("{peer} waits too"),
                why => format!("{peer} says: {}", why.unwrap_or(reply.status.to_string())),
            }),
        }
    }

    fn roster(&self, epoch: &TableEpoch, number: u64) -> Option<Roster> {
        let own = epoch.table().numbered(number)?.machine.clone();
        if !self.has_number {
            // The numbers that etcd's flags have given to the machines mean nothing.
            return Roster::new(epoch.epoch().clone(), own, &[]);
        }
        let fits = own.nodes == self.own.line()?.nodes
            && epoch.epoch().cluster == self.config.cluster.name;
        Roster::new(epoch.epoch().clone(), own, &self.config.lines()?).filter(|_| fits)
    }

    /// A member that has lost its disk does not get the key again.
    async fn check_key(&self, peer: &Address) -> Result<(), Failure> {
        if self.has_number || !self.config.tls.ca_file.is_empty() {
            return Ok(());
        }
        let client = anonymous_client(Tls::default()).showing(self.access()?.bearer());
        if client
            .get(peer, "/peer/users", CALL_TIMEOUT)
            .await
            .is_ok_and(|it| it.status == StatusCode::FORBIDDEN)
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

    /// Reads the files again, because a key may have arrived.
    fn access(&self) -> Result<Access, Failure> {
        let found = access::read(self.config, self.config.named(&self.own.node_name(Role::Client)));
        found.map(Access::new).map_err(|why| Failure::new(Exit::Error, why))
    }
}

impl Verdict {
    fn into_fact(self, told: &mut Option<Roster>) -> Peers {
        match self {
            Self::Silent(_) => Peers::Silent,
            Self::NoTable => Peers::NoTable,
            Self::OtherCluster | Self::NotAdded | Self::NotNow(_) => Peers::NotListed,
            Self::Welcome(roster, _) => {
                *told = Some(*roster);
                Peers::Listed
            }
        }
    }

    const fn weight(&self) -> u8 {
        match self {
            Self::Silent(_) => 0,
            Self::OtherCluster => 1,
            Self::NoTable => 2,
            Self::NotAdded => 3,
            Self::NotNow(_) => 4,
            Self::Welcome(..) => 5,
        }
    }
}

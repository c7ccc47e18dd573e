//! The HTTP and gRPC API of a node: the routes of each role, and a service for each group of
//! routes.
//!
//! A service parses a request, calls a client from [`paxosd_node::client`], and writes the
//! response.
//!
//! A request passes through these modules, in this order:
//!
//! 1. `listeners` opens the ports. On ports that the nodes of a machine share, `machine` picks the
//!    node, and `separate` applies the rules of `callers.separate`.
//! 2. `ports` finds the route in the table of `routes`. `cors` handles requests from other
//!    websites, and `misdirected` explains a path that this port does not serve.
//! 3. `release` rejects the call if the machine was removed from the cluster.
//! 4. `admission` authorizes the caller. `options` and `conditions` reject options and body fields
//!    that the call would silently ignore. `audit` writes the audit trail. `root_password` holds
//!    the call while the member enables authentication at its start.
//! 5. `services` calls the handler. While the handler or its stream runs, `revocation` ends it if
//!    the caller loses its permissions. `event_source` makes browsers reconnect after an error.
//!
//! The handlers are grouped by subject:
//!
//! - [`list`]: the list of values.
//! - `kv`: keys, transactions, leases and watches over HTTP. `etcd`: the same through etcd's API.
//! - [`admin`]: health, metrics, events, members and backups. `users`: the users in the log.
//! - `tokens`: the tokens that were removed from the token files.
//! - [`page`]: the pages for browsers. `openapi`: the description of the routes.
//! - `manual`: Paxos messages that a person sends by hand.
//!
//! `request` and `response` have the helpers that all services share. `daemon` starts the nodes of
//! a process, and serves their routes.

pub mod admin;
mod admission;
mod audit;
mod cors;
pub mod daemon;
mod etcd;
mod event_source;
pub mod files;
mod kv;
pub mod list;
mod listeners;
mod machine;
mod manual;
mod misdirected;
mod openapi;
mod options;
mod own_names;
pub mod page;
mod password_login;
mod ports;
mod proofs;
mod release;
mod request;
mod response;
mod revocation;
pub mod root_password;
mod routes;
mod separate;
mod services;
mod tokens;
mod top;
mod users;

use std::sync::Arc;

use paxosd_http::link::InboundLinks;
use paxosd_node::client::Feed;
use paxosd_node::gossip::GossipHandle;
use paxosd_node::inbox::Inboxes;
use paxosd_node::{Roles, Shared};

use self::admin::LiveCluster;
pub use self::listeners::{Listeners, bind};
pub use self::machine::OtherRoles;
pub use self::own_names::check_host_name;
pub use self::ports::start;

/// The parts of a running node, from which [`start`] builds its services.
#[derive(Clone)]
pub struct App {
    /// The state that all tasks of the node share.
    pub shared: Arc<Shared>,
    /// The handles of the node's role tasks.
    pub roles: Roles,
    /// The handle of the gossip task.
    pub gossip: GossipHandle,
    /// Accepts the persistent connections (links) that other nodes open to this node.
    pub inbound: Arc<InboundLinks<Arc<Inboxes>>>,
    /// Queries the status of all nodes for `GET /cluster`.
    pub live: LiveCluster,
    /// The handle of the task that receives, from a learner, the events for all watches of keys on
    /// a client node.
    pub feed: Feed,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").field("node", &self.shared.me.name).finish_non_exhaustive()
    }
}

//! What callers see: the routes of each role, and a service for each group of them.
//!
//! A service reads a request, calls a client of [`paxosd_node::client`], and writes the response.
//!
//! - `ports` serves the two ports of a node, `routes` has the table, and `services` picks the
//!   handler. `machine` serves the ports that nodes share. `revocation` ends the calls of a caller
//!   that has lost its rights. `options` refuses misleading options, `cors` admits the pages of
//!   other websites, and `openapi` describes the routes. `admission` lets a call in.
//! - `conditions` refuses those that a call would ignore. `event_source` lets browsers reconnect.
//! - `listeners` opens the ports, and `separate` has their rules with `callers.separate`. `release`
//!   lets the callers of a removed machine go.
//! - [`list`]: the list of values. `kv`: keys, transactions, leases and watches. `etcd`: the same
//!   keys with etcd's API.
//! - [`admin`]: health, metrics, events, members and backups. [`page`]: the live page. `manual`:
//!   ballots by hand. `users`: the users in the log.
//! - `request` and `response` have what all services share.
//! - `daemon` starts the nodes of a process, and these routes.

pub mod admin;
mod admission;
mod audit;
mod conditions;
mod cors;
#[doc(hidden)]
pub mod daemon;
mod elsewhere;
mod etcd;
mod event_source;
pub mod files;
mod kv;
pub mod list;
mod listeners;
mod machine;
mod manual;
mod openapi;
mod options;
pub mod page;
mod ports;
mod release;
mod request;
mod response;
mod revocation;
mod routes;
mod separate;
mod services;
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
pub use self::ports::start;

/// The parts of a running node, from which [`start`] makes its services.
#[derive(Clone)]
pub struct App {
    /// The node.
    pub shared: Arc<Shared>,
    /// Its roles.
    pub roles: Roles,
    /// Gossip.
    pub gossip: GossipHandle,
    /// Accepts the links of other nodes.
    pub inbound: Arc<InboundLinks<Arc<Inboxes>>>,
    /// Surveys of the cluster.
    pub live: LiveCluster,
    /// The way to the task of the watches.
    pub feed: Feed,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").field("node", &self.shared.me.name).finish_non_exhaustive()
    }
}

//! HTTP for callers, and long-lived links between nodes. This crate is independent of the Paxos
//! roles: the layer above supplies a service that handles requests, and a receiver for the messages
//! of other nodes.
//!
//! - [`Router`] finds the endpoint for a method and path, and [`Query`] parses the query string.
//!   [`body`] reads and writes bodies within limits, and [`lines`] splits a streamed body into
//!   lines. [`Problem`] represents every error response.
//! - [`listen`] opens the ports, [`server`] serves them, [`HttpClient`] calls other nodes, and
//!   [`sse`] streams events. [`identity`] refuses calls from other clusters.
//! - [`access`] authenticates and authorizes callers. [`tls`] encrypts a [`Stream`].
//! - [`grpc`] implements what gRPC adds to HTTP/2.
//! - [`link`] carries protocol frames between nodes. [`duplex`] carries the frames of watches, in
//!   both directions.
//! - [`budget`] limits the memory that requests, responses and messages may hold.

pub mod access;
pub mod address;
pub mod body;
mod boxed;
pub mod budget;
pub mod client;
pub mod duplex;
pub mod grpc;
mod http2;
pub mod identity;
pub mod lines;
pub mod link;
pub mod listen;
mod poll_on_wake;
mod pretty;
pub mod problem;
pub mod query;
pub mod resolver;
pub mod routes;
pub mod server;
mod shared_ports;
pub mod sse;
pub mod stream;
pub mod tls;

pub use access::{Bearer, Caller, Guard, Needs, Permission};
pub use address::Address;
pub use body::{Body, BodyLimit};
pub use boxed::boxed;
pub use client::SharedPool;
pub use client::{ClientError, ClientLimits, HttpClient, Reply};
pub use http2::MayWait;
pub use identity::{ClusterId, OfCluster, OtherCluster, epoch_of};
pub use listen::{BindError, bind, bind_all};
pub use poll_on_wake::PollOnWake;
pub use problem::{Problem, QuorumState};
pub use query::Query;
pub use routes::{Missed, RouteMatch, Router};
pub use server::{
    Claim, ConnectionSlots, Listener, QuotaOwner, RESERVED_CONNECTIONS, called_from, serve_fairly,
};
pub use server::{REFUSALS_MAX, ServerLimits, Service, serve};
pub use shared_ports::SharedPorts;
pub use stream::Stream;
pub use tls::{Certificates, Tls, TlsMode};

#[cfg(test)]
mod fixture;

// Aliases that keep the names of earlier releases working after a rename.

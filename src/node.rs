//! A running node: [`paxosd_node`], with what this module exported while it held the API.

pub use paxosd_node::*;

pub use crate::daemon::run;

/// [`paxosd_node::acceptor`], with a former path.
pub mod acceptor {
    pub use paxosd_node::acceptor::*;

    /// Empty: the handlers are in [`crate::api`].
    pub mod http {}
}

/// [`paxosd_node::learner`], with a former path.
pub mod learner {
    pub use paxosd_node::learner::*;

    /// Empty: the handlers are in [`crate::api`].
    pub mod http {}
}

/// [`paxosd_node::proposer`], with a former path.
pub mod proposer {
    pub use paxosd_node::proposer::*;

    /// Empty: the handlers are in [`crate::api`].
    pub mod http {}
}

/// [`paxosd_node::gateway`], with former paths.
pub mod gateway {
    pub use paxosd_node::client::Feed;
    pub use paxosd_node::gateway::*;

    /// The former path of [`crate::api::list`].
    pub mod http {
        pub use crate::api::list::Write;
    }

    /// Empty: its handler is in [`crate::api::list`].
    pub mod get_responses {}
}

/// The former path of [`crate::daemon`].
pub mod run {
    pub use crate::daemon::run;
    pub use crate::node::Roles;
}

/// The former path of [`crate::api`].
pub mod serve {
    pub use crate::api::{App, Listeners, bind, files, start};
}

/// The former path of [`crate::api::page`].
pub mod page {
    pub use crate::api::page::{file, index};
}

/// The former path of the surveys in [`crate::api::admin`].
pub mod survey {
    pub use crate::api::admin::{LiveCluster, Nodes};
}

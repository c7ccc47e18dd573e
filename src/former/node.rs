//! What [`crate::node`] exported while it held the API.

pub use crate::daemon::run;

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

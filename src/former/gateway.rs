//! What [`crate::node::gateway`] exported while it held the API.

pub use crate::node::client::Feed;

/// The former path of [`crate::api::list`].
pub mod http {
    pub use crate::api::list::Write;
}

/// Empty: its handler is in [`crate::api::list`].
pub mod get_responses {}

//! What each role exported while it held its handlers.

/// Empty: the handlers are in [`crate::api`].
pub mod http {}

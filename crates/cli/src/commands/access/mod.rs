//! The subcommands that control access.

pub(super) mod certs;
pub(super) mod login;
pub(super) mod token;
pub(super) mod users;

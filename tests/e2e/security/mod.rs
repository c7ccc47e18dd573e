//! TLS, tokens, users and their permissions.

pub(crate) mod credentials;
mod defaults;
mod exposure;
pub(crate) mod permissions;
mod ports;
mod rollout;
mod strangers;
mod tls;
mod tokens;

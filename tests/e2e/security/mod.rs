//! TLS, tokens, users and their permissions.

pub(crate) mod credentials;
mod defaults;
mod exposure;
pub(crate) mod permissions;
mod rollout;
mod tls;
mod tokens;

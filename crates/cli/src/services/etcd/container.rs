//! Prepares the start of a member for what container images expect: a health check without
//! arguments, and the conventions of Bitnami's image.

use std::path::Path;

use paxosd_config::{Env, Url};
use paxosd_http::Address;

use super::members::DEFAULT_PEER_URL;
use super::{DataDir, Flags, bitnami};
use crate::connect::etcd_member;
use crate::output::exit::Failure;

/// Checks the data directory, requires authentication if there is a password for `root`, and tells
/// the health check where this member listens. `env` must be the unfiltered environment, and port 0
/// must have been replaced in `flags`.
pub(super) fn prepare(flags: &mut Flags, dir: &DataDir, env: &Env) -> Result<(), Failure> {
    let is_chosen = flags.text("data-dir").is_some();
    bitnami::check_volume_is_used(Path::new(bitnami::VOLUME), dir.path(), is_chosen)?;
    let password = bitnami::root_password(env)?;
    if flags.only_inspects() {
        if password.is_some() {
            flags.add_warning(
                "with ETCD_ROOT_PASSWORD, `paxosd etcd` enables authentication; etcd and \
                 `paxosd run` do not",
            );
        }
        return Ok(());
    }
    if let Some(password) = password {
        paxosd_api::root_password::require(password);
    }
    if let Err(error) = etcd_member::publish(&health_address(flags)?, env) {
        flags.add_warning(format!("`paxosd health` needs --url to find this member: {error}"));
    }
    Ok(())
}

/// Returns the address at which this machine can check the member's health. It is that of the peer
/// port, which serves `/health` without TLS and without a certificate. The ports for callers may
/// need both, or may be Unix sockets.
fn health_address(flags: &Flags) -> Result<Address, Failure> {
    let usual = || DEFAULT_PEER_URL.parse::<Url>().expect("the default is a valid URL");
    let url = flags.urls("listen-peer-urls")?.into_iter().next().unwrap_or_else(usual);
    let host = if url.is_wildcard() || url.host == "localhost" { "127.0.0.1" } else { &url.host };
    Ok(Address::new(host, url.port))
}

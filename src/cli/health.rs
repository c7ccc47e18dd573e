//! `paxosd health`: tells people and the health checks of containers whether a node is healthy, or
//! all nodes of a host.

use std::time::Duration;

use super::args::HealthArgs;
use super::ask::{anonymous_client, why};
use super::dev;
use super::endpoint::{Endpoint, check_ca, config_file, is_file_named, own_host, shipped_dev};
use super::exit::{Exit, Failure};
use super::output;
use super::token::trusted;
use crate::config::{Config, Env, NodeConfig};
use crate::http::{Address, Tls};
use crate::survey::ailment;

/// How long the node may take to answer. Docker and Kubernetes wait longer for a health check.
const PATIENCE: Duration = Duration::from_secs(2);

/// Prints `healthy`, or fails. Every failure is an [`Exit::Error`], because Docker knows no other
/// code.
pub(super) async fn health(args: HealthArgs, env: &Env) -> Result<(), Failure> {
    let endpoints = match args.url.clone() {
        Some(url) => vec![url],
        None => own_monitors(&args, env)?,
    };
    check_ca(&endpoints, env).map_err(|failure| Failure { exit: Exit::Error, ..failure })?;
    for endpoint in &endpoints {
        let unhealthy = match &endpoint.name {
            Some(name) if endpoints.len() > 1 => format!("{name} is unhealthy"),
            Some(_) | None => "unhealthy".to_owned(),
        };
        if let Some(ailment) = ailment_of(endpoint, env).await? {
            return Err(Failure::new(Exit::Error, format!("{unhealthy}: {ailment}")));
        }
    }
    output::line("healthy")
}

/// What is wrong with the node at `endpoint`, if anything is.
async fn ailment_of(endpoint: &Endpoint, env: &Env) -> Result<Option<String>, Failure> {
    // Probes need no TLS, and a certificate is rarely valid for the address that they use.
    let tls = if endpoint.is_https { trusted(None, env)? } else { Tls::default() };
    let reply = anonymous_client(tls)
        .get(&endpoint.address, &endpoint.path("/health"), PATIENCE)
        .await
        .map_err(|error| Failure::new(Exit::Error, why(endpoint.name.as_deref(), &error)))?;
    Ok(ailment(&reply))
}

/// The monitor ports of the nodes to check. `args` or the environment name them. If no
/// configuration file is named, they belong to the local cluster that runs here, or else to the
/// usual file.
fn own_monitors(args: &HealthArgs, env: &Env) -> Result<Vec<Endpoint>, Failure> {
    let flag = args.config.as_deref();
    let running = if is_file_named(flag, env) { None } else { dev::running_config() };
    let file = running.unwrap_or_else(|| config_file(flag, env));
    let config = match &args.name {
        // Without the usual file, a name can only mean the local cluster.
        Some(_) if !is_file_named(flag, env) && !file.exists() => Ok(shipped_dev()?),
        _ => Config::load(&file, env),
    };
    let found = config.and_then(|config| {
        let nodes = match &args.host {
            Some(host) => config.on_host(host, env)?,
            None => vec![config.identify(args.name.as_deref(), env)?],
        };
        let host_of = |node: &NodeConfig| own_host(node, config.listen_address.as_deref());
        Ok(nodes.into_iter().map(|node| (host_of(&node), node)).collect::<Vec<_>>())
    });
    let nodes = found.map_err(|errors| {
        let is_told = |name: &&str| env.get(*name).is_some_and(|value| !value.is_empty());
        let is_beside_a_node = ["PAXOSD_CONFIG", "PAXOSD_NAME", "NODE_ID"].iter().any(is_told);
        if is_beside_a_node || args.config.is_some() || args.name.is_some() || args.host.is_some() {
            return Failure::from(errors);
        }
        Failure::new(Exit::Error, "which node? No option and no variable names one")
            .hint("`paxosd status` shows all nodes")
            .also_hint("`paxosd health --name acceptor1` checks one of them")
    })?;
    let endpoint = |(host, node): (String, NodeConfig)| Endpoint {
        address: Address::new(host, node.monitor_port),
        prefix: String::new(),
        name: Some(node.name),
        cluster: None,
        is_https: false,
    };
    Ok(nodes.into_iter().map(endpoint).collect())
}

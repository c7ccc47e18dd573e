//! `paxosd health`: reports whether a node, or all nodes of a host, are healthy. It serves both
//! people and the health checks of containers.

use std::path::Path;
use std::time::Duration;

use paxosd_config::{Env, NodeConfig, NodeEndpoint, variable};
use paxosd_http::{Address, Tls};
use paxosd_survey::health_problem;

use crate::args::{DEFAULT_CONFIG_FILE, HealthArgs};
use crate::connect::client::{anonymous_client, describe_transport_error};
use crate::connect::config::{
    built_in_dev_config, check_https_has_ca, config_file, given_urls, has_cluster_file,
    host_of_colocated_node, load_config_in_effect, named_machine_and_env,
};
use crate::connect::credentials::load_client_tls;
use crate::connect::nodes::{Node, NodeListSource, Nodes};
use crate::connect::{dev, etcd_member};
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// How long the node may take to respond. Docker and Kubernetes wait longer for a health check.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints `healthy`, or fails. Every failure is an [`Exit::Error`], because Docker defines no other
/// exit code for a failed check.
pub(crate) async fn health(args: HealthArgs, env: &Env) -> Result<(), Failure> {
    let as_error = |failure| Failure { exit: Exit::Error, ..failure };
    let endpoints = endpoints_to_check(&args, env).await.map_err(as_error)?;
    check_https_has_ca(&endpoints, env).map_err(as_error)?;
    for endpoint in &endpoints {
        let unhealthy = match &endpoint.name {
            _ if endpoints.len() == 1 => "unhealthy".to_owned(),
            Some(name) => format!("{name} is unhealthy"),
            None => format!("{endpoint} is unhealthy"),
        };
        if let Some(health_problem) = health_problem_of(endpoint, env).await? {
            return Err(Failure::new(Exit::Error, format!("{unhealthy}: {health_problem}")));
        }
    }
    output::print_line("healthy")
}

/// Returns the endpoints of the nodes to check.
async fn endpoints_to_check(args: &HealthArgs, env: &Env) -> Result<Vec<Endpoint>, Failure> {
    if let Some(url) = &args.url {
        return Ok(vec![url.clone()]);
    }
    let is_named = args.name.is_some() || args.host.is_some();
    // If the environment identifies a node, this is the health check of that node's container.
    // Ignore any endpoints that the environment also has.
    let is_own =
        !is_named && ["PAXOSD_NAME", "NODE_ID"].iter().any(|name| variable(env, name).is_some());
    let urls = if is_own { None } else { given_urls(&[], args.config.as_deref(), env)? };
    let Some(urls) = urls else {
        return match monitor_endpoints_from_config(args, env) {
            // The container may run with etcd's flags instead of a configuration file.
            Err(failure) if !is_named && args.config.is_none() => {
                etcd_member::find(env).await.map(|member| vec![member]).ok_or(failure)
            }
            found => found,
        };
    };
    if !is_named {
        return Ok(urls);
    }
    let nodes = Nodes::find(&urls, None, env).await?;
    if matches!(nodes.source, NodeListSource::File(_)) {
        return monitor_endpoints_from_config(args, env);
    }
    if let Some(name) = &args.name {
        return Ok(nodes
            .by_node_or_machine_name(name)?
            .iter()
            .map(|node| node.monitor.clone())
            .collect());
    }
    let host = args.host.as_deref().unwrap_or_default();
    let is_on_host = |node: &&Node| node.api.address.host == host;
    let found: Vec<_> =
        nodes.all.iter().filter(is_on_host).map(|node| node.monitor.clone()).collect();
    if found.is_empty() {
        return Err(Failure::new(Exit::Error, format!("the cluster has no node at `{host}`"))
            .hint("`paxosd status` shows all nodes"));
    }
    Ok(found)
}

/// Requests `/health` from `endpoint`. Returns the node's problem, or `None` if it is healthy.
async fn health_problem_of(endpoint: &Endpoint, env: &Env) -> Result<Option<String>, Failure> {
    // Use TLS only if the endpoint asks for it. Health probes need no TLS, and a certificate is
    // rarely valid for the address that they use.
    let tls = if endpoint.is_https { load_client_tls(None, env)? } else { Tls::default() };
    let client = anonymous_client(tls);
    let client = endpoint.cluster.clone().map_or(client.clone(), |cluster| client.within(cluster));
    let reply = client
        .get(&endpoint.address, &endpoint.prefixed_path("/health"), HEALTH_CHECK_TIMEOUT)
        .await
        .map_err(|error| {
            Failure::new(Exit::Error, describe_transport_error(endpoint.name.as_deref(), &error))
        })?;
    Ok(health_problem(&reply))
}

/// Returns the monitor endpoints of the nodes that `args` or the environment name, according to a
/// configuration file. If no file is named, uses that of the running `paxosd dev`, or else the
/// default file.
fn monitor_endpoints_from_config(args: &HealthArgs, env: &Env) -> Result<Vec<Endpoint>, Failure> {
    let flag = args.config.as_deref();
    let running = if has_cluster_file(flag, env) { None } else { dev::running_dev_config_file() };
    let has_no_config = running.is_none()
        && !has_cluster_file(flag, env)
        && !Path::new(DEFAULT_CONFIG_FILE).exists();
    let config = match &args.name {
        // Without any file, a name can only refer to a node of the default `paxosd dev` cluster.
        Some(_) if has_no_config => Ok(built_in_dev_config()?),
        _ => load_config_in_effect(&running.unwrap_or_else(|| config_file(flag, env)), env),
    };
    let found = config.and_then(|config| {
        let machine = named_machine_and_env(&config, args.name.as_deref(), env);
        let nodes = match (&args.host, machine) {
            (Some(host), _) => config.on_host(host, env)?,
            (None, Some((machine, env))) => config.together(&machine.node_names(), &env)?,
            (None, None) => vec![config.identify(args.name.as_deref(), env)?],
        };
        let endpoint = |node: NodeConfig| {
            let NodeEndpoint { port, prefix } = config.state_entrance(&node);
            let address =
                Address::new(host_of_colocated_node(&node, config.listen_address.as_deref()), port);
            Endpoint { prefix: prefix.to_owned(), name: Some(node.name), ..address.into() }
        };
        Ok(nodes.into_iter().map(endpoint).collect())
    });
    found.map_err(|errors| {
        let is_set = |name: &&str| env.get(*name).is_some_and(|value| !value.is_empty());
        let has_node_variables = ["PAXOSD_CONFIG", "PAXOSD_NAME", "NODE_ID"].iter().any(is_set);
        if has_node_variables || args.config.is_some() || args.name.is_some() || args.host.is_some()
        {
            return Failure::from(errors);
        }
        Failure::new(Exit::Error, "which node? No option and no variable names one")
            .hint("`paxosd status` shows all nodes")
            .append_hint("`paxosd health --name acceptor1` checks one of them")
    })
}

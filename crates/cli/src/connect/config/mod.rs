//! Finds the configuration or the URLs of the cluster: from options, from the environment, from the
//! installed file, or from a running `paxosd dev`. In this module, the parameter `flag` is the
//! value of `--config` unless its function says otherwise.
//!
//! - `installed`: the file of a machine where paxosd is installed.
//! - `running`: the last valid configuration of the nodes on this machine.

mod installed;
mod running;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use paxosd_config::{Config, Env, MachineConfig, NodeConfig, NodeEndpoint, variable};
use paxosd_http::{Address, ClusterId};

pub(crate) use self::running::load_config_in_effect;
use crate::args::DEFAULT_CONFIG_FILE;
use crate::connect::credentials::PAXOSD_CA_FILE;
use crate::connect::dev::running_dev_config_file;
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// The configuration that is built into the binary.
const BUILT_IN_CONFIG: &str = include_str!("default.yaml");

const PAXOSD_CONFIG: &str = "PAXOSD_CONFIG";
const PAXOSD_ENDPOINTS: &str = "PAXOSD_ENDPOINTS";
const PAXOSD_NAME: &str = "PAXOSD_NAME";
const PAXOSD_LISTEN_ADDRESS: &str = "PAXOSD__LISTEN_ADDRESS";

/// Returns the configuration file for running a node: `flag` (the value of `--config`), else
/// `PAXOSD_CONFIG`, else config/cluster.yaml or the installed file, whichever exists.
pub(crate) fn config_file(flag: Option<&Path>, env: &Env) -> PathBuf {
    let found = || {
        [DEFAULT_CONFIG_FILE, installed::INSTALLED_CONFIG_FILE]
            .into_iter()
            .find(|path| Path::new(path).exists())
    };
    file_from_flag_or_env(flag, env)
        .unwrap_or_else(|| found().unwrap_or(DEFAULT_CONFIG_FILE).into())
}

/// Whether a configuration file describes the cluster to contact. If not, commands use the cluster
/// of `paxosd dev`.
pub(crate) fn has_cluster_file(flag: Option<&Path>, env: &Env) -> bool {
    cluster_file(flag, env).is_some()
}

/// Returns the file of the cluster to contact: `flag` (the value of `--config`), else
/// `PAXOSD_CONFIG`, else the installed file.
pub(crate) fn cluster_file(flag: Option<&Path>, env: &Env) -> Option<PathBuf> {
    file_from_flag_or_env(flag, env).or_else(installed::file_if_in_effect)
}

fn file_from_flag_or_env(flag: Option<&Path>, env: &Env) -> Option<PathBuf> {
    flag.map(Path::to_path_buf).or_else(|| variable(env, PAXOSD_CONFIG).map(PathBuf::from))
}

/// Loads the configuration on which `paxosd dev` bases its cluster. It is `flag`, else
/// `PAXOSD_CONFIG`, else config/cluster.yaml, else the built-in configuration.
pub(crate) fn load_dev_base_config(flag: Option<&Path>, env: &Env) -> Result<Config, Failure> {
    let file = file_from_flag_or_env(flag, env).unwrap_or_else(|| DEFAULT_CONFIG_FILE.into());
    if file_from_flag_or_env(flag, env).is_some() || file.exists() {
        return Ok(Config::load(&file, env)?);
    }
    let name = format!("{DEFAULT_CONFIG_FILE} (built in)");
    Ok(Config::parse(name, BUILT_IN_CONFIG.to_owned(), env)?)
}

/// Returns the configuration that `paxosd dev` derives from the built-in one.
pub(crate) fn built_in_dev_config() -> Result<Config, Failure> {
    // Only the addresses matter here, and the environment does not change them.
    Ok(Config::parse(DEFAULT_CONFIG_FILE.to_owned(), BUILT_IN_CONFIG.to_owned(), &Env::new())?
        .for_dev()?)
}

/// Returns a configuration with the nodes of the `paxosd dev` that runs in this directory, or else
/// with the default nodes.
fn dev_cluster_config() -> Result<Config, Failure> {
    let mut config = built_in_dev_config()?;
    if let Some(Ok(running)) =
        running_dev_config_file().map(|file| Config::load(&file, &Env::new()))
    {
        config.nodes = running.nodes;
        // Where callers are anonymous, only the node key allows changes of the members.
        if running.api.tokens_file.is_empty() && !running.api.users {
            config.api.node_key_file = running.api.node_key_file;
        }
    }
    Ok(config)
}

/// Returns the configuration of the cluster to contact: that of `flag` (the value of `--config`),
/// else of `PAXOSD_CONFIG`, else the installed one, else that of `paxosd dev`.
///
/// A machine stores the cluster's current table of machines on disk. If this host has such a table,
/// it replaces the machines that the file lists.
pub(crate) fn load_cluster_config(flag: Option<&Path>, env: &Env) -> Result<Config, Failure> {
    load_cluster_config_as_written(flag, env)
        .map(|config| running::with_local_member_table(&config))
}

/// Like `load_cluster_config`, but always keeps the machines that the file lists. It ignores any
/// table of machines that is stored on this host.
pub(crate) fn load_cluster_config_as_written(
    flag: Option<&Path>,
    env: &Env,
) -> Result<Config, Failure> {
    let Some(file) = cluster_file(flag, env) else { return dev_cluster_config() };
    load_config_in_effect(&file, env).map_err(|errors| match file_from_flag_or_env(flag, env) {
        Some(_) => errors.into(),
        None => Failure::from(errors).hint(
            "this is the installed file; only root and the user paxosd may read one of init. \
             --config or --url names another cluster",
        ),
    })
}

/// Returns the cluster that the nodes of `config` must belong to. Returns `None` if `config` does
/// not come from a file, because `paxosd dev` may run a cluster with any name.
pub(crate) fn expected_cluster_id(
    config: &Config,
    flag: Option<&Path>,
    env: &Env,
) -> Option<ClusterId> {
    cluster_file(flag, env).map(|_| ClusterId::new(&config.cluster.name))
}

/// Returns the URLs that the user gave: `urls`, or else `PAXOSD_ENDPOINTS` unless `flag` names a
/// configuration file. Returns `None` if there are none.
pub(crate) fn given_urls(
    urls: &[Endpoint],
    flag: Option<&Path>,
    env: &Env,
) -> Result<Option<Vec<Endpoint>>, Failure> {
    if !urls.is_empty() {
        return Ok(Some(urls.to_vec()));
    }
    variable(env, PAXOSD_ENDPOINTS).filter(|_| flag.is_none()).map(parse_endpoints).transpose()
}

/// Returns the machine that `flag` (the value of `--name`) or else `PAXOSD_NAME` names, or `None`
/// if that is not a machine. Also returns the environment for the machine's nodes. `PAXOSD_NAME` is
/// removed from that environment if it names the machine, because the nodes have other names.
pub(crate) fn named_machine_and_env<'c>(
    config: &'c Config,
    flag: Option<&str>,
    env: &Env,
) -> Option<(&'c MachineConfig, Env)> {
    let machine = config.machine(flag.or(variable(env, PAXOSD_NAME))?)?;
    let mut env = env.clone();
    env.retain(|variable, value| variable != PAXOSD_NAME || *value != machine.name);
    Some((machine, env))
}

/// Returns the error message for a node that `config` does not list.
pub(crate) fn no_such_node_message(config: &Config, name: &str) -> String {
    let names: Vec<&str> = config.nodes.iter().map(|node| node.name.as_str()).collect();
    format!("there is no node `{name}`; the nodes are {}", names.join(", "))
}

/// Returns the endpoint at which this process reaches the port and path prefix `location` of
/// `node`.
pub(crate) fn endpoint_of(node: &NodeConfig, location: NodeEndpoint, env: &Env) -> Endpoint {
    let address = Address::new(host_of(node, env), location.port);
    let name = Some(node.name.clone());
    Endpoint { prefix: location.prefix.to_owned(), name, ..address.into() }
}

/// Returns the host at which this process reaches `node`.
pub(crate) fn host_of(node: &NodeConfig, env: &Env) -> String {
    if variable(env, PAXOSD_NAME) == Some(&node.name) {
        host_of_colocated_node(node, variable(env, PAXOSD_LISTEN_ADDRESS))
    } else {
        node.host.clone()
    }
}

/// Returns the host at which to reach a node that runs in the same container as this process.
///
/// The node's configured host name is avoided: it may point to a proxy that forwards nothing while
/// the node is not ready, or may not lead back here at all. `listens_at` is the node's listen
/// address, if one is set.
pub(crate) fn host_of_colocated_node(node: &NodeConfig, listens_at: Option<&str>) -> String {
    let is_wildcard = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    match (listens_at.filter(|host| !is_wildcard(host)), node.host.parse::<IpAddr>()) {
        (Some(host), _) => host.to_owned(),
        (None, Ok(ip)) if !ip.is_unspecified() => ip.to_string(),
        (None, _) => Ipv4Addr::LOCALHOST.to_string(),
    }
}

/// Fails if one of `endpoints` uses https and `PAXOSD_CA_FILE` is not set.
pub(crate) fn check_https_has_ca(endpoints: &[Endpoint], env: &Env) -> Result<(), Failure> {
    if endpoints.iter().any(|it| it.is_https) && variable(env, PAXOSD_CA_FILE).is_none() {
        return Err(Failure::new(Exit::Usage, format!("https needs {PAXOSD_CA_FILE}"))
            .hint("it names the file with the certificate of the CA, such as ca.crt"));
    }
    Ok(())
}

/// Parses the comma-separated URLs of `PAXOSD_ENDPOINTS`.
fn parse_endpoints(list: &str) -> Result<Vec<Endpoint>, Failure> {
    let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let endpoints: Vec<Endpoint> = entries
        .map(|entry| {
            entry.parse().map_err(|error| {
                Failure::new(Exit::Usage, format!("{PAXOSD_ENDPOINTS}: `{entry}`: {error}"))
            })
        })
        .collect::<Result<_, _>>()?;
    if endpoints.is_empty() {
        return Err(Failure::new(
            Exit::Usage,
            format!("{PAXOSD_ENDPOINTS} is set, but lists no URL"),
        )
        .hint("write http://host:port, or unset it"));
    }
    Ok(endpoints)
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::Role;

    use super::*;
    use crate::args::{Format, GatewayArgs};
    use crate::connect::{Gateways, find_gateways};

    const FILE: &str = "../../config/cluster.yaml";

    #[test]
    fn the_built_in_configuration_has_the_values_of_the_shipped_file() {
        let values = |text: &str| {
            let config = Config::parse(String::new(), text.to_owned(), &Env::new());
            serde_json::to_value(config.unwrap()).unwrap()
        };
        assert_eq!(
            values(BUILT_IN_CONFIG),
            values(include_str!("../../../../../config/cluster.yaml"))
        );
    }

    const SEND: [Role; 2] = [Role::Client, Role::Proposer];

    fn gateways(args: &GatewayArgs, roles: &[Role], env: &Env) -> Result<Gateways, Failure> {
        runtime().block_on(find_gateways(args, roles, env))
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
    }

    fn args(urls: Vec<Endpoint>, config: Option<PathBuf>, node: Option<&str>) -> GatewayArgs {
        let node = node.map(str::to_owned);
        GatewayArgs { urls, config, node, timeout_ms: 1, output: Format::Text }
    }

    #[test]
    fn a_named_node_is_asked_alone_and_in_its_role() {
        let asked =
            |name: &str, env: &Env| gateways(&args(Vec::new(), None, Some(name)), &SEND, env);
        let shown = |name: &str, env: &Env| {
            let Gateways { endpoints: found, role, .. } = asked(name, env).unwrap();
            assert_eq!(found.len(), 1);
            format!("{} {role}", found[0])
        };
        assert_eq!(shown("client2", &Env::new()), "http://127.0.0.1:6002 client");
        assert_eq!(shown("proposer3", &Env::new()), "http://127.0.0.1:3003 proposer");
        let failure = asked("learner1", &Env::new()).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert_eq!(failure.message, "learner1 is a learner; ask a client or a proposer");
        let failure = asked("client9", &Env::new()).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.message.contains("the nodes are proposer1, proposer2"), "{failure}");

        let inside = [(PAXOSD_CONFIG, FILE), (PAXOSD_NAME, "client2")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        assert_eq!(shown("client1", &inside), "http://client1:6001 client");
        assert_eq!(shown("client2", &inside), "http://127.0.0.1:6002 client");
    }

    #[test]
    fn a_node_reaches_itself_at_the_loopback_unless_it_has_an_address() {
        let mut node = load_cluster_config(None, &Env::new()).unwrap().nodes.remove(0);
        for (host, reached) in [
            ("proposer1", "127.0.0.1"),
            ("0.0.0.0", "127.0.0.1"),
            ("10.0.0.7", "10.0.0.7"),
            ("::1", "::1"),
        ] {
            host.clone_into(&mut node.host);
            assert_eq!(host_of_colocated_node(&node, None), reached);
            assert_eq!(host_of_colocated_node(&node, Some("::")), reached);
            assert_eq!(host_of_colocated_node(&node, Some("10.0.0.9")), "10.0.0.9");
        }
    }

    #[test]
    fn flags_win_over_the_environment_and_dev_comes_last() {
        let shown = |urls: &[&str], config: Option<&Path>, env: &Env| {
            let urls = urls.iter().map(|url| url.parse().unwrap()).collect();
            let config = config.map(Path::to_path_buf);
            let asked = gateways(&args(urls, config, None), &SEND, env).unwrap();
            let Gateways { endpoints: found, role, .. } = asked;
            assert_eq!(role, Role::Client);
            found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        let dev = "http://127.0.0.1:6001 http://127.0.0.1:6002";
        let file = Path::new(FILE);
        let filed = "http://client1:6001 http://client2:6002";
        let env = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        assert_eq!(shown(&[], None, &Env::new()), dev);
        assert_eq!(shown(&[], None, &env(&[(PAXOSD_CONFIG, FILE)])), filed);
        let both = env(&[(PAXOSD_CONFIG, FILE), (PAXOSD_ENDPOINTS, " a:1, b:2 ,")]);
        assert_eq!(shown(&[], None, &both), "http://a:1 http://b:2");
        assert_eq!(shown(&[], Some(file), &both), filed);
        assert_eq!(shown(&["c:3"], None, &both), "http://c:3");
        assert_eq!(shown(&[], None, &env(&[(PAXOSD_ENDPOINTS, "")])), dev);
        assert_eq!(parse_endpoints(",").unwrap_err().exit, Exit::Usage);
        let failure =
            gateways(&args(vec!["https://a".parse().unwrap()], None, None), &SEND, &Env::new());
        assert!(failure.unwrap_err().message.contains(PAXOSD_CA_FILE));
    }
}

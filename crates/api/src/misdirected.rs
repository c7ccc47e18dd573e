//! Builds the error for a request that reached the wrong node or port, with a hint that says where
//! its path is served.

use hyper::Method;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::Role;
use paxosd_http::{Missed, Problem};
use paxosd_survey::Target;

use super::routes::{build_router, role_routes};

/// Returns the error for a request for which `me` has no route. If another node or port serves the
/// path, the error's hint gives that URL.
pub(super) fn no_route_error(
    missed: Missed,
    config: &Config,
    me: &NodeConfig,
    method: &Method,
    path: &str,
) -> Problem {
    let is_unknown_path = missed == Missed::Path;
    let problem = missed.into_problem(method, path);
    // Mark the error, so that a client does not mistake this 404 for a missing key.
    let problem = if is_unknown_path { problem.member("no_route", true) } else { problem };
    match node_serving(config, me, method, path).filter(|_| is_unknown_path) {
        Some(node) => {
            let node = Target::listed(config, node);
            problem.hint(format!("{} serves it: {}{path}", node.name, node.url(&node.api)))
        }
        None => problem,
    }
}

/// Returns a node that serves `path` on its API port. This is `me` if the caller used the monitor
/// port by mistake, and otherwise the first node of another role with that route.
fn node_serving<'c>(
    config: &'c Config,
    me: &'c NodeConfig,
    method: &Method,
    path: &str,
) -> Option<&'c NodeConfig> {
    let has_route = |role| {
        build_router(role_routes(role)).is_ok_and(|router| router.find(method, path).is_ok())
    };
    if has_route(me.role) {
        return Some(me);
    }
    let roles = [Role::Client, Role::Learner, Role::Proposer, Role::Acceptor];
    let role = roles.into_iter().find(|role| has_route(*role))?;
    config.with_role(role).next()
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn a_caller_at_the_wrong_node_or_port_learns_the_url() {
        let text = include_str!("../../../config/cluster.yaml").to_owned();
        let config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
        let hint = |me: &str, method: Method, path: &str| {
            let me = config.named(me).unwrap();
            let body = no_route_error(Missed::Path, &config, me, &method, path).to_json();
            let problem: serde_json::Value = serde_json::from_slice(&body).unwrap();
            problem["hint"].as_str().map(str::to_owned)
        };
        for (me, method, path, url) in [
            ("client1", Method::GET, "/backup", "learner1 serves it: http://learner1:5001/backup"),
            (
                "client2",
                Method::GET,
                "/values/7",
                "learner1 serves it: http://learner1:5001/values/7",
            ),
            ("learner2", Method::POST, "/send", "client1 serves it: http://client1:6001/send"),
            // The request reached the monitor port of the right node.
            ("client2", Method::POST, "/send", "client2 serves it: http://client2:6002/send"),
        ] {
            assert_eq!(hint(me, method, path).as_deref(), Some(url));
        }
        assert_eq!(hint("client1", Method::GET, "/nothing"), None);
        assert_eq!(hint("client1", Method::GET, "/values/"), None);
    }
}

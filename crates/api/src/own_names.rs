//! Protects a cluster without tokens against DNS rebinding: a browser must call it by one of the
//! cluster's own names. Programs such as curl may use any name.

use hyper::Request;
use paxosd_config::{Config, NodeConfig};
use paxosd_http::Problem;
use paxosd_http::access::website_name;

/// Checks the host name in a request that has no credentials. `me` is the called node, which
/// `config` may not list.
///
/// # Errors
/// 403 if a browser has sent the request for a name that `config` does not contain.
pub fn check_host_name<B>(
    request: &Request<B>,
    config: &Config,
    me: Option<&NodeConfig>,
) -> Result<(), Problem> {
    match website_name(request) {
        Some(name) if !is_own_name(name, config, me) => Err(Problem::forbidden("Another website")
            .detail(format!("a browser has called `{name}`, which is not a name of this cluster"))
            .hint("use the node's address, or list the page's origin in api.cors_origins")),
        Some(_) | None => Ok(()),
    }
}

/// Returns whether `name` is the host of a node, of a machine's URL, or of a listed website.
fn is_own_name(name: &str, config: &Config, me: Option<&NodeConfig>) -> bool {
    let hosts = config.nodes.iter().chain(me).map(|node| node.host.as_str());
    let client_urls = config.machines.iter().flat_map(|machine| &machine.client_urls);
    let urls = client_urls.chain(&config.api.cors_origins);
    let hosts_of_urls = urls.filter_map(|url| url.split_once("://")?.1.split([':', '/']).next());
    hosts.chain(hosts_of_urls).any(|host| host.trim_end_matches('.').eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn the_names_in_the_configuration_are_those_of_the_cluster() {
        let text = "api: {cors_origins: ['https://c.example']}\n\
                    machines: [{name: m, number: 1, host: A.example, \
                    client_urls: ['http://b.example:2379']}]";
        let config = Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap();
        let names = ["a.example", "b.example", "c.example", "d.example", "x.c.example"];
        let found = names.map(|name| is_own_name(name, &config, None));
        assert_eq!(found, [true, true, true, false, false]);
    }
}

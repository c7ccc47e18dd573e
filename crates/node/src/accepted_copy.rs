//! Decides whether a node starts from its normal configuration file or from an accepted copy.
//!
//! A node that has just started knows nothing about its cluster, so the copy of the last accepted
//! file stands in for that knowledge. The watcher in `reload` makes the same checks before it
//! leaves the copy. Otherwise it could start over with a file that the next start refuses again.

use paxosd_config::{AcceptedCopies, Config, ConfigErrors, NodeConfig};

use super::reload::join_errors;
use super::{access, gossip};

/// Returns the copy that the node starts from. Returns `None` if the node can use its `normal`
/// file, or if no copy helps. Blocks.
///
/// `select` returns the nodes that the process would run with a configuration. Only a process with
/// one node starts from a copy, because several nodes could disagree about when to leave the copy.
pub fn choose(
    normal: Result<&Config, &ConfigErrors>,
    copies: &AcceptedCopies,
    select: impl Fn(&Config) -> Result<Vec<NodeConfig>, ConfigErrors>,
) -> Option<Config> {
    let usable_nodes = |config: &Config| {
        let nodes = select(config).map_err(|errors| join_errors(&errors))?;
        gossip::seeds(config).map_err(|error| error.to_string())?;
        for node in &nodes {
            access::read(config, Some(node))?;
        }
        Ok::<_, String>(nodes)
    };
    let check_normal = || {
        let file = normal.map_err(join_errors)?;
        let verdict = copies.latest().map_or_default(|copy| file.verdict_of_copy(&copy));
        verdict.to_result().map_err(|errors| join_errors(&errors))?;
        usable_nodes(file)
    };
    let refusal = check_normal().err()?;
    let copy = copies.all().find(
        |copy| matches!(usable_nodes(copy).as_deref(), Ok([node]) if copy.node(node.id).is_some()),
    )?;
    Some(copy.replacing_refused_file(refusal))
}

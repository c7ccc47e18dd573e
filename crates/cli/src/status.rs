//! `paxosd status`: prints the state of all nodes, and which one is the leader.

use paxosd_config::Env;

use super::args::{StatusArgs, StatusFormat};
use super::endpoint::Nodes;
use super::exit::{Exit, Failure};
use super::survey::{check_writes, headline, records, remarks, state_of, strangers, table};
use super::{machines, output};

/// Prints the state of all nodes. The exit code says whether the cluster takes writes.
pub(super) async fn status(args: StatusArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut cluster = state_of(&nodes, env).await?;
    match args.output {
        StatusFormat::Table => {
            let (colour, width) = (output::takes_colour(env), output::width());
            let headline = output::wrapped(&headline(&cluster, colour), width);
            let is_by_node = args.nodes || cluster.machines.is_empty();
            let table = if is_by_node { table } else { machines::table };
            output::line(&format!("{headline}\n\n{}", table(&cluster, colour, width)))?;
            for remark in strangers(&cluster).into_iter().chain(remarks(&cluster)) {
                output::line(&output::wrapped(&remark, width))?;
            }
        }
        StatusFormat::Json => {
            // Scripts of earlier releases expect a leader with an id and a name, and nothing else.
            if let Some(leader) = &mut cluster.leader {
                leader.proposal_number = None;
            }
            let json = serde_json::to_string(&cluster).map_err(|error| {
                Failure::new(Exit::Error, format!("cannot encode the document: {error}"))
            })?;
            output::line(&json)?;
        }
        StatusFormat::Lines => output::bytes(records(&cluster).as_bytes())?,
    }
    check_writes(&cluster)
}

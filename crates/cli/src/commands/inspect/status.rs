//! `paxosd status`: prints the state of all nodes, and which one is the leader.

use std::time::Duration;

use paxosd_config::Env;
use paxosd_survey::capacity::size;
use paxosd_survey::cluster::Node;
use paxosd_survey::{Brief, Cluster, fetch_newest_values};

use crate::args::{StatusArgs, StatusFormat};
use crate::connect::nodes::Nodes;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::survey::{
    check_cluster_accepts_writes, describe_foreign_nodes, fetch_cluster_state, finding_lines,
    format_node_table, format_script_records, machines, status_headline,
};

/// How long a node may take to report its round-trip times, or the size of its list.
const NODE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the state of all nodes. The exit code says whether the cluster takes writes.
pub(crate) async fn status(args: StatusArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut cluster = fetch_cluster_state(&nodes, env).await?;
    match args.output {
        StatusFormat::Table => {
            let colour = output::should_use_colour(env);
            let width = output::terminal_width();
            let headline = output::wrapped(&status_headline(&cluster, colour), width);
            let is_by_node = args.nodes || cluster.machines.is_empty();
            let table = if is_by_node { format_node_table } else { machines::format_machine_table };
            output::print_line(&format!("{headline}\n\n{}", table(&cluster, colour, width)))?;
            let (list, distance) = tokio::join!(
                describe_list(&nodes, &cluster),
                describe_leader_round_trips(&nodes, &cluster)
            );
            for remark in list
                .into_iter()
                .chain(distance)
                .chain(describe_foreign_nodes(&cluster))
                .chain(finding_lines(&cluster))
            {
                output::print_line(&output::wrapped(&remark, width))?;
            }
        }
        StatusFormat::Json => {
            // Scripts written for earlier releases expect `leader` to have only an id and a name.
            if let Some(leader) = &mut cluster.leader {
                leader.proposal_number = None;
            }
            add_texts_of_values(&nodes, &mut cluster).await;
            let json = serde_json::to_string(&cluster).map_err(|error| {
                Failure::new(Exit::Error, format!("cannot encode the document: {error}"))
            })?;
            output::print_line(&json)?;
        }
        StatusFormat::Lines => output::print_bytes(format_script_records(&cluster).as_bytes())?,
    }
    check_cluster_accepts_writes(&cluster)
}

/// Returns a line with the size of the list at the learner that is furthest ahead, unless the list
/// is empty or its size is unavailable.
async fn describe_list(nodes: &Nodes, cluster: &Cluster) -> Option<String> {
    let has_values = |node: &&Node| node.delivered_index.is_some_and(|index| index > 0);
    let learner =
        cluster.nodes.iter().filter(has_values).max_by_key(|node| node.delivered_index)?;
    let list = fetch_brief(nodes, &learner.name).await?.list?;
    Some(format!(
        "List: {}. The log of a learner takes {} in all.",
        output::count_with_noun(list.values, "value"),
        size(list.log_bytes),
    ))
}

/// Returns a line with the leader's round-trip times, unless all are below a millisecond or they
/// are unavailable.
async fn describe_leader_round_trips(nodes: &Nodes, cluster: &Cluster) -> Option<String> {
    let times = fetch_brief(nodes, &cluster.leader.as_ref()?.name).await?.round_trips_us;
    let shown = times.iter().map(|(name, us)| {
        let machine = cluster.machines.iter().find(|machine| machine.nodes.contains(name));
        let ms = Duration::from_micros(*us).as_secs_f64() * 1000.0;
        format!("{} {ms:.1} ms", machine.map_or(name, |it| &it.name))
    });
    let line = format!("Round trips from the leader: {}.", shown.collect::<Vec<_>>().join(", "));
    times.values().any(|us| *us >= 1000).then(|| output::printable(&line).into_owned())
}

/// Reads the newest values at the API port of a learner, if `cluster` comes from a monitor port and
/// so has only their sizes.
async fn add_texts_of_values(nodes: &Nodes, cluster: &mut Cluster) {
    let learner = cluster.learner_with_missing_texts();
    let learner = learner.and_then(|learner| nodes.by_name_or_id(&learner.name).ok());
    let Some(api) = learner.map(|learner| &learner.api) else { return };
    if let Some(values) = fetch_newest_values(&nodes.client, &api.address, &api.prefix).await {
        cluster.values = values;
    }
}

/// Asks the node `name` for the facts that the cluster's report does not have.
async fn fetch_brief(nodes: &Nodes, name: &str) -> Option<Brief> {
    let monitor = &nodes.by_name_or_id(name).ok()?.monitor;
    let path = monitor.prefixed_path("/view-logs?limit=0&brief=true&typed=true");
    let reply = nodes.client.get(&monitor.address, &path, NODE_RESPONSE_TIMEOUT).await.ok()?;
    serde_json::from_slice(&reply.body).ok()
}

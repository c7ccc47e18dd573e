//! Gets the state of the cluster, and shows it as a table or as records for scripts.

pub(crate) mod machines;

use paxosd_config::{Config, Env, KnownCluster, NodeConfig, NodeIdentity, variable};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::HttpClient;
use paxosd_node::clock::rfc3339;
use paxosd_survey::capacity::size;
use paxosd_survey::cluster::{Node, Severity, Votes};
use paxosd_survey::{Cluster, Kind, Plan, Surveyor, Target, unreachable_api_port};

use crate::connect::config::host_of;
use crate::connect::nodes::reports::ReportResponses;
use crate::connect::nodes::{NodeListSource, Nodes};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure, IS_CLUSTER_RUNNING_HINT};
use crate::output::{Cell, EMPTY_CELL, Table, Tone, printable, wrapped};

/// The states of a node that does not answer.
pub(crate) const UNRESPONSIVE_STATES: [&str; 2] = ["down", "no answer"];

/// Returns the state of the cluster.
///
/// Normally one node reports on all nodes. If that node cannot reach some others, or reports that
/// writes are impossible, the network may be partitioned. In that case this process queries every
/// node itself.
///
/// Fails if the nodes refuse the caller, because then nothing is known about the cluster.
pub(crate) async fn fetch_cluster_state(nodes: &Nodes, env: &Env) -> Result<Cluster, Failure> {
    let mut cluster = node_report_or_own_survey(nodes, env).await?;
    // Add a warning about slow DNS lookups that this process has seen. The nodes may not notice
    // them, because they do no lookups while their connections stay open.
    if !has_finding(&cluster, Kind::HostUnresolved) {
        cluster.findings.extend(paxosd_survey::own_slow_lookups());
        cluster.findings.sort_by_key(|finding| finding.severity);
    }
    Ok(cluster)
}

/// Returns a node's report, or the result of querying all nodes directly if that is more accurate.
async fn node_report_or_own_survey(nodes: &Nodes, env: &Env) -> Result<Cluster, Failure> {
    let (reported, mut plan) = match &nodes.source {
        NodeListSource::File(config) => {
            let reported = request_report(nodes, config, env).await?;
            let mut plan = survey_plan_from_config(config, env);
            match reported {
                // The replicated log records the machines, and the configuration file may be out of
                // date. So query only the nodes that the report lists.
                Some(reported) if reported.machines_in_log => {
                    plan.nodes.retain(|target| {
                        reported.nodes.iter().any(|node| node.name == target.name)
                    });
                    plan.machines.clear();
                    (Some(reported), plan)
                }
                // The nodes refuse the user's file, so it says nothing about the cluster.
                Some(reported) if refuses_nodes_of(&reported, config) => {
                    plan.nodes.retain(|target| {
                        config.node(target.id).is_some_and(|node| has_node(&reported, node))
                    });
                    plan.machines.clear();
                    (Some(reported), plan)
                }
                // The user's configuration file lists nodes that the report lacks, so the file is
                // newer than the nodes' configuration. Query all nodes directly. Include the nodes
                // that only the report lists, because one of them may still be the leader.
                Some(reported) if !lists_all_nodes(&reported, config) => {
                    if config.nodes.iter().any(|node| has_node(&reported, node)) {
                        add_reported_nodes_to_plan(&mut plan, &reported);
                    }
                    (None, plan)
                }
                reported => (reported, plan),
            }
        }
        NodeListSource::Report(report) => {
            (Some((**report).clone()), survey_plan_from_discovery(nodes, &report.cluster))
        }
        NodeListSource::Gossip(cluster) => (None, survey_plan_from_discovery(nodes, cluster)),
    };
    let Some(mut reported) = reported else {
        return Ok(Surveyor::new(nodes.client.clone()).look(&plan).await);
    };
    if plan.machines.is_empty() {
        plan.machines.clone_from(&reported.machines);
    }
    // Older versions omit `learners` from their report. Their node counts are unreliable, because
    // they count the nodes in the configuration file instead of the current members.
    let is_old = reported.asked.is_some() && reported.learners.is_none();
    let is_silent =
        |node: &Node| UNRESPONSIVE_STATES.contains(&&*node.state) && !node.api.is_empty();
    if reported.can_write && !is_old && !reported.nodes.iter().any(is_silent) {
        reported.findings.extend(unreachable_api_port(&nodes.client, &plan).await);
        return Ok(reported);
    }
    add_reported_nodes_to_plan(&mut plan, &reported);
    let mut observed = Surveyor::new(nodes.client.clone()).look(&plan).await;
    if !is_own_survey_more_accurate(&observed, &reported, is_old) {
        return Ok(reported);
    }
    // Keep these kinds of warnings from the node's report: only a node knows the events of the last
    // minutes, and the size limit of the journals.
    for kind in [Kind::Restarts, Kind::LeaderChanges, Kind::JournalsFilling] {
        if !has_finding(&observed, kind) {
            observed.findings.extend(
                reported.findings.iter().filter(|finding| finding.kind == kind.word()).cloned(),
            );
        }
    }
    observed.findings.sort_by_key(|finding| finding.severity);
    Ok(Cluster { rates: reported.rates, ..observed })
}

/// Whether the state that this process has `observed` is more accurate than the state that a node
/// has `reported`. `is_old` is true if that node runs an older version.
fn is_own_survey_more_accurate(observed: &Cluster, reported: &Cluster, is_old: bool) -> bool {
    let responding = |cluster: &Cluster| {
        cluster.nodes.iter().filter(|node| !UNRESPONSIVE_STATES.contains(&&*node.state)).count()
    };
    let rank = |cluster: &Cluster| (cluster.can_choose(), cluster.healthy());
    // If more nodes respond to this process than to the reporting node, the network is partitioned.
    // Showing `observed` would hide the partition, unless `observed` has a warning of its own.
    let hides_partition = reported.can_write
        && responding(observed) > responding(reported)
        && observed.findings.iter().all(|finding| finding.severity == Severity::Info);
    // Keep a report of full journals. This process may have missed the problem, because it knows
    // the journals' size limit only from a configuration file.
    let misses_full_journals =
        has_finding(reported, Kind::JournalsFull) && !has_finding(observed, Kind::JournalsFull);
    let knows_more =
        rank(observed) > rank(reported) || is_old && responding(observed) >= responding(reported);
    knows_more && !hides_partition && !misses_full_journals
}

/// Whether a problem of this `kind` was detected in `cluster`.
fn has_finding(cluster: &Cluster, kind: Kind) -> bool {
    cluster.findings.iter().any(|finding| finding.kind == kind.word())
}

/// Adds to `plan`, the list of nodes to query, those nodes that only `reported` lists, such as
/// nodes that joined by gossip.
fn add_reported_nodes_to_plan(plan: &mut Plan, reported: &Cluster) {
    for node in &reported.nodes {
        let (Ok(id), Ok(api)) = (NodeId::new(node.id.into()), node.api.parse()) else { continue };
        if plan.nodes.iter().all(|target| target.id != id) {
            plan.nodes
                .push(Target { votes: false, ..survey_target(id, &node.name, node.role, &api) });
        }
    }
}

/// Describes how to query the state of a node of which only the API port is known.
fn survey_target(id: NodeId, name: &str, role: Role, api: &Endpoint) -> Target {
    Target {
        id,
        name: name.to_owned(),
        role,
        scheme: if api.is_https { "https" } else { "http" },
        api: api.address.clone(),
        monitor: None,
        ask_at: api.address.clone(),
        prefix: api.prefix.clone(),
        votes: true,
        is_paused: false,
    }
}

/// Queries all nodes of `config` directly, and returns the state of the cluster.
pub(crate) async fn survey_all_nodes(client: &HttpClient, config: &Config, env: &Env) -> Cluster {
    Surveyor::new(client.clone()).look(&survey_plan_from_config(config, env)).await
}

/// Returns the list of nodes to query for their state, when the nodes come from a configuration
/// file.
fn survey_plan_from_config(config: &Config, env: &Env) -> Plan {
    let mut plan = Plan::of(config, rfc3339(unix_ms()));
    for (target, node) in plan.nodes.iter_mut().zip(&config.nodes) {
        target.ask_at.host = host_of(node, env);
    }
    plan
}

/// Returns the list of nodes to query for their state, when the nodes were discovered from a URL.
fn survey_plan_from_discovery(nodes: &Nodes, cluster: &str) -> Plan {
    let nodes = nodes
        .all
        .iter()
        .map(|node| survey_target(node.id, &node.name, node.role, &node.api))
        .collect();
    Plan { cluster: cluster.to_owned(), at: rfc3339(unix_ms()), nodes, ..Plan::default() }
}

pub(crate) fn unix_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Requests a report on the whole cluster from one node after another. Returns `None` if no node
/// sends one; older versions cannot.
async fn request_report(
    nodes: &Nodes,
    config: &Config,
    env: &Env,
) -> Result<Option<Cluster>, Failure> {
    // If this process runs beside a node, such as in its container, that node is asked first.
    let beside = nodes.all.iter().filter(|node| variable(env, "PAXOSD_NAME") == Some(&node.name));
    let roles = [Role::Client, Role::Learner, Role::Proposer, Role::Acceptor];
    let others = roles.into_iter().flat_map(|role| nodes.with_role(role));
    let monitors = beside.chain(others).map(|node| node.monitor.clone()).collect();
    // A machine that was removed from the cluster may still respond, with an outdated report. So
    // keep querying nodes until a report looks up to date.
    let is_enough = |report: &Cluster| {
        if report.machines_in_log || refuses_nodes_of(report, config) {
            return report.can_write;
        }
        // A node that has started with a refused file reports on the wrong nodes.
        let is_doubtful = !report.can_write && has_finding(report, Kind::ConfigRefused);
        lists_all_nodes(report, config) && !is_doubtful
    };
    let mut answers = ReportResponses::collect(&nodes.client, monitors, is_enough).await;
    let Some((_, mut cluster)) = answers.reports.pop() else {
        return answers.refusal.map_or(Ok(None), Err);
    };
    let needs_same_name = cluster.machines_in_log || refuses_nodes_of(&cluster, config);
    for node in &mut cluster.nodes {
        // The report has the addresses that the nodes use among themselves, which may not work from
        // here. Prefer the addresses in the configuration file.
        if let Some(known) = config.nodes.iter().find(|known| {
            known.id.get() == node.id && (known.name == node.name || !needs_same_name)
        }) {
            let known = Target::listed(config, known);
            node.api = known.url(&known.api);
            node.monitor = known.monitor.as_ref().map(|monitor| known.url(monitor));
        }
    }
    Ok(Some(cluster))
}

/// Whether `cluster` contains all nodes of `config`. If not, the report does not cover the user's
/// file.
fn lists_all_nodes(cluster: &Cluster, config: &Config) -> bool {
    !cluster.nodes.is_empty() && config.nodes.iter().all(|node| has_node(cluster, node))
}

/// Whether the nodes of `cluster` refuse a file, and `config` changes one of their names, ids or
/// roles.
fn refuses_nodes_of(cluster: &Cluster, config: &Config) -> bool {
    let identity = |node: &Node| {
        let id = NodeId::new(node.id.into()).ok()?;
        Some(NodeIdentity { name: node.name.clone(), id, role: node.role })
    };
    let nodes = cluster.nodes.iter().filter_map(identity).collect();
    let known = KnownCluster { nodes, ..KnownCluster::default() };
    has_finding(cluster, Kind::ConfigRefused) && config.verdict(&known).to_result().is_err()
}

fn has_node(cluster: &Cluster, node: &NodeConfig) -> bool {
    cluster.nodes.iter().any(|other| other.id == node.id.get() && other.name == node.name)
}

/// Fails, with advice, if the cluster cannot accept writes. The message does not name the cause,
/// because `status_headline` shows it.
pub(crate) fn check_cluster_accepts_writes(cluster: &Cluster) -> Result<(), Failure> {
    if cluster.can_choose() {
        return Ok(());
    }
    if cluster.nodes.iter().all(|node| node.state == "down") {
        return Err(all_nodes_down_failure(cluster));
    }
    let failure = Failure::new(Exit::Unavailable, "the cluster cannot take writes now");
    let worst = cluster.findings.iter().find(|finding| finding.severity == Severity::Error);
    Err(match worst {
        Some(finding) => failure.hint(as_hint(&finding.advice)),
        None => failure,
    })
}

/// Returns the failure to report when no node of `cluster` responds.
pub(crate) fn all_nodes_down_failure(cluster: &Cluster) -> Failure {
    match cluster.findings.iter().find(|finding| finding.kind == Kind::HostUnresolved.word()) {
        Some(finding) => Failure::new(Exit::Unavailable, printable(&finding.text))
            .with_headline("no node answers")
            .hint(as_hint(&finding.advice)),
        None => Failure::new(Exit::Unavailable, "no node answers").hint(IS_CLUSTER_RUNNING_HINT),
    }
}

/// Converts a sentence to the style of a hint: a lowercase first letter and no full stop.
fn as_hint(advice: &str) -> String {
    let mut letters = advice.strip_suffix('.').unwrap_or(advice).chars();
    let first = letters.next().map(|letter| letter.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// One line: the leader, how many acceptors vote, and how many nodes are healthy.
pub(crate) fn status_headline(cluster: &Cluster, colour: bool) -> String {
    let leader = match &cluster.leader {
        Some(leader) => {
            let machine =
                cluster.machines.iter().find(|candidate| candidate.nodes.contains(&leader.name));
            let name = machine.map_or(&leader.name, |machine| &machine.name);
            Tone::Good.paint(&format!("leader: {name}"), colour)
        }
        None => Tone::Bad.paint("no leader elected", colour),
    };
    let votes = &cluster.quorum;
    let tone = if votes.have >= votes.need { Tone::Plain } else { Tone::Bad };
    let have = votes.have;
    let total = votes.have + votes.missing.len();
    let votes =
        tone.paint(&format!("{have} of {total} acceptors vote, {} needed", votes.need), colour);
    let health = machines::healthy_machines_summary(cluster).unwrap_or_else(|| {
        format!("{} of {} nodes healthy", cluster.healthy(), cluster.nodes.len())
    });
    let is_pinned = cluster.leader.as_ref().is_some_and(|leader| leader.is_pinned);
    format!("{leader}; {votes}; {health}{}", if is_pinned { "; leader pinned" } else { "" })
}

/// The nodes that belong to other clusters, one per line, and what to do about them. `None` if
/// there are none.
pub(crate) fn describe_foreign_nodes(cluster: &Cluster) -> Option<String> {
    let mixed =
        cluster.findings.iter().find(|finding| finding.kind == Kind::MixedDirectories.word());
    let is_explained =
        |node: &Node| mixed.is_some_and(|finding| finding.nodes.contains(&node.name));
    let foreign_nodes =
        cluster.nodes.iter().filter(|node| node.state == "other cluster" && !is_explained(node));
    let line = |node: &Node| {
        let reason = node.reason.as_deref().unwrap_or_default();
        let reason = reason.strip_prefix("the node there ").unwrap_or(reason);
        format!("{} {}.\n", node.name, printable(reason))
    };
    let lines: String = foreign_nodes.map(line).collect();
    let advice =
        "Correct the addresses or `cluster.name` in the configuration, or name another file.";
    (!lines.is_empty()).then(|| format!("{lines}{advice}"))
}

/// Returns a line with advice for each detected problem (finding) that the status table does not
/// already show.
pub(crate) fn finding_lines(cluster: &Cluster) -> impl Iterator<Item = String> {
    let shown = [Kind::NodeUnhealthy, Kind::OtherCluster].map(Kind::word);
    // If writes are impossible, omit the advice for the most severe problem here:
    // `check_cluster_accepts_writes` prints it last.
    let is_hint = |at: usize| at == 0 && !cluster.can_choose();
    let findings = cluster.findings.iter().enumerate();
    let findings = findings.filter(move |(_, finding)| !shown.contains(&finding.kind.as_str()));
    findings.map(move |(at, finding)| {
        let advice = if is_hint(at) { "" } else { &finding.advice };
        let line =
            format!("{}: {} {advice}", severity_label_and_tone(finding.severity).0, finding.text);
        printable(line.trim_end()).into_owned()
    })
}

/// Returns the label and the colour for a finding of this severity.
pub(crate) const fn severity_label_and_tone(severity: Severity) -> (&'static str, Tone) {
    match severity {
        Severity::Error => ("Error", Tone::Bad),
        Severity::Warning => ("Warning", Tone::Warning),
        Severity::Info => ("Note", Tone::Strong),
    }
}

/// A table with a row for each node that fits into `width` columns. Below it are the reasons of
/// unhealthy nodes, what learners have deleted, and the size of the store.
pub(crate) fn format_node_table(cluster: &Cluster, colour: bool, width: Option<usize>) -> String {
    let mut table = Table::new([
        ("NAME", 0),
        ("ID", 3),
        ("ROLE", 5),
        ("API", 4),
        ("MONITOR", 6),
        ("STATE", 0),
        ("LEADER", 7),
        ("SLOT", 1),
        ("INDEX", 2),
    ]);
    for node in &cluster.nodes {
        let monitor = node.monitor.as_deref().and_then(|url| url.parse::<Endpoint>().ok());
        let leader = node.current_leader.map(|id| cluster.name_of(id));
        table.add_row([
            printable(&node.name).into_owned().into(),
            node.id.to_string().into(),
            node.role.as_str().into(),
            printable(node.api.split_once("://").map_or(EMPTY_CELL, |(_, it)| it))
                .into_owned()
                .into(),
            monitor
                .map_or_else(
                    || EMPTY_CELL.to_owned(),
                    |endpoint| format!(":{}", endpoint.address.port),
                )
                .into(),
            Cell::new(printable(&node.state), node_state_tone(node)),
            leader.unwrap_or_else(|| EMPTY_CELL.to_owned()).into(),
            Cell::number(node.slot),
            Cell::number(node.delivered_index),
        ]);
    }
    table.render(colour, width) + &notes_below_table(cluster, width)
}

/// Returns the notes that follow a table of nodes or machines, after an empty line. The result may
/// be empty.
pub(crate) fn notes_below_table(cluster: &Cluster, width: Option<usize>) -> String {
    let mut reasons = String::new();
    for node in &cluster.nodes {
        if let Some(reason) = node.reason.as_deref().filter(|_| node.state == "unhealthy") {
            let reason = format!("{} is unhealthy: {}", node.name, printable(reason));
            reasons.push('\n');
            reasons.push_str(&wrapped(&reason, width));
        }
    }
    for node in &cluster.nodes {
        if let Some(oldest) = node.oldest_index.filter(|oldest| *oldest > 1) {
            let kept = format!("{} keeps the values from index {oldest} on.", node.name);
            reasons.push('\n');
            reasons.push_str(&wrapped(&kept, width));
        }
    }
    let place =
        cluster.archives.first().map(|archive| format!(" It is in {}", printable(&archive.url)));
    let archive = cluster.archive.map(|state| state.sentence() + &place.unwrap_or_default());
    for line in
        replication_summary(cluster).into_iter().chain(archive).chain(store_size_summary(cluster))
    {
        reasons.push('\n');
        reasons.push_str(&wrapped(&line, width));
    }
    let gap = if reasons.is_empty() { "" } else { "\n" };
    format!("{gap}{reasons}")
}

/// Returns a sentence with the minimum number of disks that store each write.
fn replication_summary(cluster: &Cluster) -> Option<String> {
    let learners = cluster.learners.as_ref().filter(|_| cluster.epoch.is_some())?;
    let [acceptors, learners] = [&cluster.quorum, learners]
        .map(|votes| format!("{} of {}", votes.need, votes.have + votes.missing.len()));
    Some(format!(
        "Copies of a write: at least {acceptors} acceptors at first, later {learners} learners."
    ))
}

/// The size of the key-value store and the free disk, if the store is used.
fn store_size_summary(cluster: &Cluster) -> Option<String> {
    let keys = cluster.keys.filter(|keys| keys.bytes + keys.history_bytes > 0)?;
    let free = cluster.nodes.iter().filter_map(|node| Some(node.disk?.free_bytes)).min();
    Some(format!(
        "Keys: {}, leases: {}, together {} of {}. History: {}, revisions {} to {}.{}",
        keys.count,
        keys.leases,
        size(keys.bytes),
        size(keys.bytes_max),
        size(keys.history_bytes),
        keys.compacted_revision.max(1),
        keys.revision,
        free.map_or_default(|free| format!(" Free disk: at least {}.", size(free))),
    ))
}

/// Formats the cluster's state as tab-separated records for shell scripts, as
/// `docs/reference/cli.md` specifies. Add new fields only at the end of a record.
pub(crate) fn format_script_records(cluster: &Cluster) -> String {
    let number = |number: Option<u64>| number.map_or_default(|it| it.to_string());
    let Votes { need, have, missing } = &cluster.quorum;
    let leader = cluster.leader.iter().map(|leader| tab_separated_line(&["leader", &leader.name]));
    let quorum = tab_separated_line(&["quorum", &need.to_string(), &have.to_string()]);
    let missing = missing.iter().map(|name| tab_separated_line(&["missing", name]));
    let nodes = cluster.nodes.iter().map(|node| {
        tab_separated_line(&[
            "node",
            &node.name,
            &node.id.to_string(),
            node.role.as_str(),
            &node.api,
            node.monitor.as_deref().unwrap_or_default(),
            &node.healthy.to_string(),
            &node.state,
            &number(node.slot),
            &number(node.trimmed_slot),
            &number(node.delivered_index),
            &number(node.in_flight),
            node.reason.as_deref().unwrap_or_default(),
        ])
    });
    leader.chain([quorum]).chain(missing).chain(nodes).collect()
}

/// One line with tabs between `fields`. No field is empty, because a shell's `read` would skip it.
fn tab_separated_line(fields: &[&str]) -> String {
    let fields =
        fields.iter().map(|field| printable(if field.is_empty() { EMPTY_CELL } else { field }));
    fields.collect::<Vec<_>>().join("\t") + "\n"
}

pub(crate) fn node_state_tone(node: &Node) -> Tone {
    match node.state.as_str() {
        _ if !node.healthy => Tone::Bad,
        "leader" => Tone::Good,
        "electing" => Tone::Warning,
        _ => Tone::Plain,
    }
}

#[cfg(test)]
mod tests {
    use paxosd_survey::cluster::Leader;

    use super::*;
    use crate::connect::config::built_in_dev_config;

    /// The shipped nodes, each with its state, its slot and its index; those not listed are down.
    fn cluster(states: &[(&str, &str, u64, Option<u64>)]) -> Cluster {
        let config = built_in_dev_config().unwrap();
        let node = |node: &NodeConfig| {
            let known = states.iter().find(|(name, ..)| *name == node.name);
            let state = known.map_or("down", |(_, state, ..)| state);
            Node {
                name: node.name.clone(),
                id: node.id.get(),
                role: node.role,
                api: format!("http://{}:{}", node.host, node.api_port),
                monitor: Some(format!("http://{}:{}", node.host, node.monitor_port)),
                healthy: !["down", "unhealthy"].contains(&state),
                state: state.to_owned(),
                reason: (state == "unhealthy").then(|| "journal: no room".to_owned()),
                version: None,
                current_leader: known
                    .and_then(|(_, state, ..)| (*state != "electing").then_some(1)),
                slot: known.map(|(_, _, slot, _)| *slot),
                trimmed_slot: None,
                delivered_index: known.and_then(|(.., index)| *index),
                oldest_index: known.and_then(|(.., index)| index.map(|_| 1)),
                in_flight: None,
                sync_ms: None,
                disk: None,
            }
        };
        let missing = vec!["acceptor2".to_owned(), "acceptor3".to_owned()];
        Cluster {
            leader: Some(Leader {
                id: 1,
                name: "proposer1".to_owned(),
                proposal_number: None,
                is_pinned: false,
            }),
            quorum: Votes { need: 2, have: 1, missing },
            nodes: config.nodes.iter().map(node).collect(),
            ..Cluster::default()
        }
    }

    #[test]
    fn the_records_for_scripts_keep_their_format() {
        let mut cluster = cluster(&[("proposer1", "unhealthy", 12, Some(17))]);
        cluster.nodes.truncate(2);
        let [first, second] = &mut cluster.nodes[..] else { panic!("two nodes") };
        (first.trimmed_slot, first.in_flight) = (Some(3), Some(4));
        first.reason = Some("a \"b\"\tc\n".to_owned());
        (second.api, second.monitor) = (String::new(), None);
        assert_eq!(
            format_script_records(&cluster),
            "leader\tproposer1\nquorum\t2\t1\nmissing\tacceptor2\nmissing\tacceptor3\n\
             node\tproposer1\t1\tproposer\thttp://127.0.0.1:3001\thttp://127.0.0.1:8001\tfalse\t\
             unhealthy\t12\t3\t17\t4\ta \"b\"\\u0009c\\u000a\n\
             node\tproposer2\t2\tproposer\t-\t-\tfalse\tdown\t-\t-\t-\t-\t-\n"
        );
        assert_eq!(format_script_records(&Cluster::default()), "quorum\t0\t0\n");
    }

    #[test]
    fn a_survey_shows_who_leads_and_who_is_down() {
        let cluster = cluster(&[
            ("proposer1", "leader", 12, None),
            ("proposer2", "electing", 12, None),
            ("acceptor1", "voting", 12, None),
            ("acceptor2", "unhealthy", 9, None),
            ("learner1", "learning", 12, Some(17)),
            ("client1", "serving", 0, None),
        ]);
        assert_eq!(
            status_headline(&cluster, false),
            "leader: proposer1; 1 of 3 acceptors vote, 2 needed; 5 of 10 nodes healthy"
        );
        let shown = format_node_table(&cluster, false, None);
        let rows: Vec<&str> = shown.lines().collect();
        for (at, row) in [
            (
                0,
                "NAME       ID  ROLE      API             MONITOR  STATE      LEADER     SLOT  INDEX",
            ),
            (1, "proposer1  1   proposer  127.0.0.1:3001  :8001    leader     proposer1  12    -"),
            (2, "proposer2  2   proposer  127.0.0.1:3002  :8002    electing   -          12    -"),
            (3, "proposer3  3   proposer  127.0.0.1:3003  :8003    down       -          -     -"),
            (5, "acceptor2  5   acceptor  127.0.0.1:4002  :8005    unhealthy  proposer1  9     -"),
            (7, "learner1   7   learner   127.0.0.1:5001  :8007    learning   proposer1  12    17"),
            (11, ""),
            (12, "acceptor2 is unhealthy: journal: no room"),
        ] {
            assert_eq!(rows[at], row);
        }
        assert_eq!(rows.len(), 13);
        for width in [30, 60, 80, 100] {
            let table = format_node_table(&cluster, false, Some(width));
            assert!(table.lines().all(|row| row.chars().count() <= width), "{table}");
        }
    }

    #[test]
    fn deleted_values_are_reported_below_the_table() {
        let mut cluster = cluster(&[("learner1", "learning", 12, Some(17))]);
        assert!(!format_node_table(&cluster, false, None).contains("keeps"));
        let learner = cluster.nodes.iter_mut().find(|node| node.name == "learner1").unwrap();
        learner.oldest_index = Some(9);
        let shown = format_node_table(&cluster, false, None);
        assert!(shown.ends_with("\n\nlearner1 keeps the values from index 9 on."), "{shown}");
    }

    #[test]
    fn a_node_of_another_cluster_is_reported_with_its_reason() {
        let mut cluster = cluster(&[]);
        assert_eq!(describe_foreign_nodes(&cluster), None);
        cluster.nodes[3].state = "other cluster".to_owned();
        cluster.nodes[3].reason = Some("the node there belongs to cluster `b`, not `a`".to_owned());
        let told = describe_foreign_nodes(&cluster).unwrap();
        let lines: Vec<&str> = told.lines().collect();
        assert_eq!(lines[0], "acceptor1 belongs to cluster `b`, not `a`.");
        assert_eq!(lines.len(), 2);
    }

    #[test]
    fn a_report_with_missing_nodes_does_not_cover_the_file() {
        let config = built_in_dev_config().unwrap();
        let mut cluster = cluster(&[]);
        assert!(lists_all_nodes(&cluster, &config));
        cluster.nodes.pop();
        assert!(!lists_all_nodes(&cluster, &config));
        assert!(!lists_all_nodes(&Cluster::default(), &config));
    }
}

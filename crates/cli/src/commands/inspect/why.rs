//! `paxosd why`: says what is wrong with the cluster, and what to do.

use paxosd_config::{Config, Env};
use paxosd_storage::member_table;
use paxosd_survey::cluster::{Finding, Severity};
use paxosd_survey::top::Sort;
use paxosd_survey::{Cluster, Kind};
use serde::Serialize;

use crate::args::{WhyArgs, WhyFormat};
use crate::connect::nodes::{NodeListSource, Nodes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, Tone, printable};
use crate::services::survey::{
    all_nodes_down_failure, fetch_cluster_state, severity_label_and_tone, status_headline,
};
use crate::services::top::describe_heaviest_user;

/// What `--output json` prints.
#[derive(Serialize)]
struct JsonOutput<'c> {
    /// Whether the cluster can accept writes.
    can_write: bool,
    /// The problems that were found, each with its advice.
    findings: &'c [Finding],
}

/// Prints the problems (findings) that the cluster's status shows. The exit code reflects their
/// severity.
pub(crate) async fn why(args: WhyArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut cluster = fetch_cluster_state(&nodes, env).await?;
    if let Some(finding) = finding_if_own_member_removed(&nodes)
        .filter(|new| cluster.findings.iter().all(|finding| finding.advice != new.advice))
    {
        cluster.findings.push(finding);
        cluster.findings.sort_by_key(|it| it.severity);
    }
    name_heaviest_users(&nodes, &mut cluster.findings).await;
    if args.output == WhyFormat::Json {
        let document = JsonOutput { can_write: cluster.can_write, findings: &cluster.findings };
        let json = serde_json::to_string(&document).map_err(|error| {
            Failure::new(Exit::Error, format!("cannot encode the document: {error}"))
        })?;
        output::print_line(&json)?;
    } else if cluster.nodes.iter().all(|node| node.state == "down") {
        return Err(all_nodes_down_failure(&cluster));
    } else {
        let colour = output::should_use_colour(env);
        let width = output::terminal_width();
        output::print_line(&output::wrapped(&format_findings(&cluster, colour), width))?;
    }
    let exit = exit_code_for_findings(&cluster);
    // The findings are already printed, so the failure needs no message.
    if exit == Exit::Done { Ok(()) } else { Err(Failure::new(exit, "")) }
}

/// Adds to each finding about a full store, journal or disk, or about writes that queue up, which
/// folder and which caller account for most of it. Only an administrator gets that report, so the
/// findings of other users stay as they are.
async fn name_heaviest_users(nodes: &Nodes, findings: &mut [Finding]) {
    let store_kinds = [Kind::StoreFull, Kind::StoreFilling].map(Kind::word);
    let disk_kinds = [Kind::JournalsFull, Kind::JournalsFilling, Kind::DiskFull, Kind::DiskFilling]
        .map(Kind::word);
    let load_kinds = [&disk_kinds[..], &[Kind::WritesWait.word()]].concat();
    for (kinds, sort) in [(&store_kinds[..], Sort::Size), (&load_kinds[..], Sort::Writes)] {
        let is_affected = |finding: &Finding| kinds.contains(&finding.kind.as_str());
        if findings.iter().any(is_affected)
            && let Some(sentences) = describe_heaviest_user(nodes, sort).await
        {
            for finding in findings.iter_mut().filter(|finding| is_affected(finding)) {
                finding.text = format!("{} {sentences}", finding.text);
            }
        }
    }
}

/// Returns a warning if the configuration belongs to a member that was removed from the cluster.
/// Querying the nodes cannot detect that, because the remaining members respond normally and have
/// forgotten the removed member.
fn finding_if_own_member_removed(nodes: &Nodes) -> Option<Finding> {
    let NodeListSource::File(config) = &nodes.source else { return None };
    // The table is beside `from-flags.yaml`, even if `PAXOSD__DATA_DIR` puts the data elsewhere.
    let file = if config.is_from_flags() {
        config.member_table_file(&config.machines.first()?.name)
    } else {
        config.data_dir.join(Config::MEMBER_TABLE_OF_FLAGS)
    };
    let local_table = member_table::load(&file)?;
    let name = &local_table.own().name;
    local_table.table().has_removed(local_table.own().number).then(|| Finding {
        severity: Severity::Warning,
        kind: Kind::MemberWaits.word().to_owned(),
        nodes: Vec::new(),
        value: None,
        text: format!("The cluster has removed {name}, whose file this is."),
        advice: format!("Stop {name}, and ask a member."),
    })
}

/// Returns the exit code for the problems that were found in `cluster`. Informational findings
/// alone are not a failure.
fn exit_code_for_findings(cluster: &Cluster) -> Exit {
    let is_problem = |finding: &Finding| finding.severity != Severity::Info;
    if !cluster.can_write {
        Exit::Unavailable
    } else if cluster.findings.iter().any(is_problem) {
        Exit::Error
    } else {
        Exit::Done
    }
}

/// Formats the problems that were found in `cluster`, each with its advice on the next line.
fn format_findings(cluster: &Cluster, colour: bool) -> String {
    if cluster.findings.is_empty() {
        let well = Tone::Good.paint("All is well.", colour);
        return format!("{well}\n{}", status_headline(cluster, colour));
    }
    let sentence = |finding: &Finding| {
        let (word, tone) = severity_label_and_tone(finding.severity);
        let text = printable(&finding.text);
        let advice = printable(&finding.advice);
        format!("{}: {text}\n  {advice}", tone.paint(word, colour))
    };
    cluster.findings.iter().map(sentence).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: Severity) -> Finding {
        Finding {
            kind: "node_down".to_owned(),
            severity,
            nodes: vec!["client1".to_owned()],
            text: "client1 does not answer.".to_owned(),
            advice: "Start client1.".to_owned(),
            value: None,
        }
    }

    #[test]
    fn only_warnings_and_errors_fail_the_command() {
        let exit = |can_write, findings: &[Severity]| {
            let findings = findings.iter().map(|severity| finding(*severity)).collect();
            exit_code_for_findings(&Cluster { can_write, findings, ..Cluster::default() })
        };
        assert_eq!(exit(true, &[]), Exit::Done);
        assert_eq!(exit(true, &[Severity::Info]), Exit::Done);
        assert_eq!(exit(true, &[Severity::Info, Severity::Warning]), Exit::Error);
        assert_eq!(exit(true, &[Severity::Error]), Exit::Error);
        assert_eq!(exit(false, &[Severity::Error]), Exit::Unavailable);
    }

    #[test]
    fn each_finding_has_its_advice_below_it() {
        let findings = vec![finding(Severity::Error), finding(Severity::Info)];
        let text = format_findings(&Cluster { findings, ..Cluster::default() }, false);
        assert_eq!(
            text,
            "Error: client1 does not answer.\n  Start client1.\n\
             Note: client1 does not answer.\n  Start client1."
        );
        let text = format_findings(&Cluster::default(), false);
        assert!(text.starts_with("All is well.\nno leader elected"), "{text}");
    }
}

//! Findings about damaged files, values that no learner has any more, and learner states that a
//! majority has contradicted.

use paxosd_core::types::Role;

use super::words::{command_argument, join_with_conjunction};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;
use crate::files::FileReport;

impl ClusterView<'_> {
    /// Reports damaged files, failing disks, lost values, and learner states that the majority has
    /// contradicted.
    pub(super) fn check_damage(&self, found: &mut Findings) {
        found.confirmed.extend(self.values_lost_finding());
        for node in self.nodes {
            let Some(files) = node.state().map(|state| &state.files) else { continue };
            let name = &node.target.name;
            found.confirmed.extend(
                disk_failing_finding(node, files).or_else(|| no_repair_space_finding(node, files)),
            );
            if !files.is_sound() {
                found.confirmed.push(self.files_damaged_finding(node, files));
            } else if files.repaired > 0 {
                let text = format!(
                    "{name} has repaired damaged files since it started: {}.",
                    files.repaired
                );
                let advice = format!(
                    "`paxosd logs {}` names them. If this happens again, replace its disk. To end \
                     this note, restart it.",
                    command_argument(node)
                );
                found.confirmed.push(
                    finding(Kind::FilesRepaired, &[node], text, advice).with_value(files.repaired),
                );
            }
            if !files.outvoted.is_empty() {
                let text = format!(
                    "{name} had a state that other learners contradict, and has taken theirs."
                );
                let advice = format!(
                    "Its former state is in {} on its machine. If an old copy of an acceptor's \
                     directory was put back, that state has confirmed writes which the cluster \
                     lacks: load it into a separate cluster with `paxosd recover DIR --config \
                     FILE`, read them there, and repeat them. Otherwise test the memory of the \
                     machine. Delete the former state only when your data is right.",
                    join_with_conjunction(&files.outvoted, "and")
                );
                found.confirmed.push(finding(Kind::LearnerOutvoted, &[node], text, advice));
            }
        }
    }

    fn files_damaged_finding(&self, node: &QueriedNode, files: &FileReport) -> Finding {
        let name = &node.target.name;
        let is_acceptor = node.target.role == Role::Acceptor;
        let text = if !files.damaged.is_empty() {
            format!("{name} has found damage in {}.", join_with_conjunction(&files.damaged, "and"))
        } else if files.missing.is_empty() {
            format!("{name} has found damage, and keeps its old files.")
        } else {
            format!("{name} has lost {} to damage.", describe_ranges(&files.missing))
        };
        let advice = if files.is_full {
            "Free space on its disk. It then repairs itself.".to_owned()
        } else if is_acceptor && !self.has_quorum() {
            "Check its disk: it votes again once it can read its journal, or with a majority of \
             the acceptors. If both are lost, `paxosd recover DIR` reads the damaged files too."
                .to_owned()
        } else if is_acceptor {
            format!(
                "It repairs itself. If this lasts, run `paxosd members replace {}`.",
                command_argument(node)
            )
        } else if self.values_lost_finding().is_some()
            || node.state().is_some_and(|it| it.is_stranded)
        {
            "Check its disk first: it reads its old files again by itself. No node that answers \
             has what it lacks. Its other finding names the way out."
                .to_owned()
        } else if files.damaged.is_empty() {
            "It fetches what it lacks from the other nodes. Keep them running, and delete nothing."
                .to_owned()
        } else {
            "It repairs itself. That needs format version 8.".to_owned()
        };
        finding(Kind::FilesDamaged, &[node], text, advice)
    }

    /// Reports list values that can no longer be read, because every responding learner has either
    /// lost or deleted them.
    fn values_lost_finding(&self) -> Option<Finding> {
        let (silent, answering): (Vec<&QueriedNode>, Vec<&QueriedNode>) =
            self.with_role(Role::Learner).partition(|node| node.state().is_none());
        let states = || answering.iter().filter_map(|node| node.state());
        // Start with the ranges that any learner has lost, and keep only the parts that every
        // learner is missing.
        let mut gone: Vec<[u64; 2]> = states().flat_map(|it| it.files.missing.clone()).collect();
        for state in states() {
            let deleted = [0, state.oldest_index.unwrap_or(1).saturating_sub(1)];
            let lacking = || state.files.missing.iter().copied().chain([deleted]);
            let common = |&[first, last]: &[u64; 2]| {
                lacking().map(move |[from, to]| [first.max(from), last.min(to)])
            };
            gone = gone.iter().flat_map(common).filter(|[first, last]| first <= last).collect();
        }
        gone.sort_unstable();
        gone.dedup();
        let &[_, last] = gone.last()?;
        let text = format!(
            "No learner that answers has a sound copy of {}. Reads of these indices and \
             backups fail. Other values and the keys work.",
            describe_ranges(&gone)
        );
        let advice = if silent.is_empty() {
            let later = states().filter_map(|it| it.delivered_index).min()?.saturating_sub(last);
            format!(
                "Check the disks first: if a read error passes, the values return. Otherwise \
                 `paxosd restore FILE` brings them back from a backup, in a new cluster. To give \
                 up all values through index {last} instead, set `learner.retain_values: {}` until \
                 this finding ends.",
                later.max(1)
            )
        } else {
            self.start_advice(&silent, usize::MAX)
        };
        Some(finding(Kind::ValuesLost, &answering, text, advice).with_value(last))
    }
}

fn disk_failing_finding(node: &QueriedNode, files: &FileReport) -> Option<Finding> {
    let name = &node.target.name;
    let (text, advice) = if let Some(failure) = &files.failure {
        let advice = "Check the disk and its mount, with `dmesg` and `df -i`. Keep the other nodes \
                      running, and delete no files of paxosd.";
        (format!("The disk of {name} {failure}."), advice)
    } else {
        let advice = "Check the disk and the permissions of the file. Then run `paxosd scrub`.";
        (format!("The last scrub of {name} failed: {}.", files.scrub.error.as_ref()?), advice)
    };
    Some(finding(Kind::DiskFailing, &[node], text, advice))
}

fn no_repair_space_finding(node: &QueriedNode, files: &FileReport) -> Option<Finding> {
    let bytes = Some(files.repair_lacks_bytes).filter(|bytes| *bytes > 0 && !files.is_full)?;
    let text = format!("The disk of {} is too full to repair a damaged file.", node.target.name);
    let advice = format!("Enlarge the disk, or free at least {} MiB.", bytes.div_ceil(1 << 20));
    Some(finding(Kind::NoRepairSpace, &[node], text, advice).with_value(bytes))
}

/// Describes index ranges, as in `the values from index 5 to 9 and 12 to 20` or
/// `the value at index 4`.
fn describe_ranges(ranges: &[[u64; 2]]) -> String {
    let is_single = |[first, last]: &[u64; 2]| first == last;
    let words = match ranges {
        [only] if is_single(only) => "value at",
        _ if ranges.iter().all(is_single) => "values at",
        _ => "values from",
    };
    let text = |[first, last]: &[u64; 2]| {
        if first == last { first.to_string() } else { format!("{first} to {last}") }
    };
    let ranges: Vec<String> = ranges.iter().map(text).collect();
    format!("the {words} index {}", join_with_conjunction(&ranges, "and"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_value_is_not_shown_as_a_range() {
        assert_eq!(describe_ranges(&[[4, 4]]), "the value at index 4");
        assert_eq!(describe_ranges(&[[4, 4], [7, 7]]), "the values at index 4 and 7");
        assert_eq!(describe_ranges(&[[4, 4], [7, 9]]), "the values from index 4 and 7 to 9");
        assert_eq!(describe_ranges(&[[5, 9], [12, 12]]), "the values from index 5 to 9 and 12");
    }
}

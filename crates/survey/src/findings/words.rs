//! Words for problem reports: lists of node names, and why a node did not answer.

use super::super::ask::{AskedNode, Silence};

/// A sentence has at most this many names.
const NAMES_MAX: usize = 6;

/// Lists `names`, with the word `last` before the last one.
pub(super) fn list(names: &[String], last: &str) -> String {
    match names {
        [] => String::new(),
        [only] => only.clone(),
        [most @ .., end] if names.len() <= NAMES_MAX => format!("{} {last} {end}", most.join(", ")),
        all => {
            let shown = all.get(..NAMES_MAX - 1).unwrap_or(all);
            format!("{} {last} {} others", shown.join(", "), all.len() - shown.len())
        }
    }
}

pub(super) fn names(nodes: &[&AskedNode]) -> Vec<String> {
    nodes.iter().map(|seen| seen.target.name.clone()).collect()
}

/// What a command calls a node: its name, or its id if no configuration lists it.
pub(super) fn argument(seen: &AskedNode) -> String {
    let target = &seen.target;
    if target.name.contains(' ') { target.id.to_string() } else { target.name.clone() }
}

/// `a, b and c`.
pub(super) fn all_of(nodes: &[&AskedNode]) -> String {
    list(&names(nodes), "and")
}

/// The right form of a verb: `one` for a single node, `many` for several.
pub(super) fn verb(nodes: &[&AskedNode], one: &'static str, many: &'static str) -> &'static str {
    if nodes.len() == 1 { one } else { many }
}

/// Says what is wrong with `nodes`, such as `a and b do not answer and c does not vote`. For nodes
/// that answer, it uses the verb `otherwise`, in its forms for one node and for several.
pub(super) fn because(nodes: &[&AskedNode], otherwise: (&'static str, &'static str)) -> String {
    let clause = |is_meant: &dyn Fn(&AskedNode) -> bool, (one, many)| {
        let its: Vec<&AskedNode> = nodes.iter().copied().filter(|seen| is_meant(seen)).collect();
        (!its.is_empty()).then(|| format!("{} {}", all_of(&its), verb(&its, one, many)))
    };
    let is_paused = |seen: &AskedNode| seen.is_silent() && seen.target.is_paused;
    let is_silent = |seen: &AskedNode| seen.is_silent() && !seen.target.is_paused;
    let is_stranger = |seen: &AskedNode| matches!(seen.answer, Err(Silence::Stranger(_)));
    let clauses = [
        clause(&is_silent, ("does not answer", "do not answer")),
        clause(&is_paused, ("is paused", "are paused")),
        clause(&is_stranger, ("belongs to another cluster", "belong to another cluster")),
        clause(&|seen| seen.report().is_some(), otherwise),
    ];
    clauses.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

/// Says how to get `enough` of these nodes back, which it calls `names`. None of them answers.
pub(super) fn start(nodes: &[&AskedNode], names: &[String], enough: usize) -> String {
    let are_all = |is_so: fn(&AskedNode) -> bool| nodes.iter().all(|seen| is_so(seen));
    let verb = if are_all(|seen| seen.target.is_paused) {
        "Resume"
    } else if are_all(|seen| matches!(seen.answer, Err(Silence::Mute))) {
        // The process still runs, so a second one could not start.
        "Restart"
    } else {
        "Start"
    };
    match enough {
        _ if enough >= names.len() => format!("{verb} {}.", list(names, "and")),
        1 => format!("{verb} {}.", list(names, "or")),
        some => format!("{verb} {some} of these nodes: {}.", list(names, "and")),
    }
}

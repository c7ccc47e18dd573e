//! Helpers for the sentences of findings: lists of node names, and why a node did not respond.

use super::super::ask::{QueriedNode, QueryFailure};

/// A message names at most this many nodes. Longer lists are shortened.
const NAMES_PER_SENTENCE_MAX: usize = 6;

/// Joins `names` with commas, and with the word `last` before the last name. Shortens a long list.
pub(super) fn join_with_conjunction(names: &[String], last: &str) -> String {
    match names {
        [] => String::new(),
        [only] => only.clone(),
        [most @ .., end] if names.len() <= NAMES_PER_SENTENCE_MAX => {
            format!("{} {last} {end}", most.join(", "))
        }
        all => {
            let shown = all.get(..NAMES_PER_SENTENCE_MAX - 1).unwrap_or(all);
            format!("{} {last} {} others", shown.join(", "), all.len() - shown.len())
        }
    }
}

pub(super) fn node_names(nodes: &[&QueriedNode]) -> Vec<String> {
    nodes.iter().map(|node| node.target.name.clone()).collect()
}

/// Returns how to refer to a node in a command: by its name, or by its id if no configuration lists
/// it.
pub(super) fn command_argument(node: &QueriedNode) -> String {
    let target = &node.target;
    if target.name.contains(' ') { target.id.to_string() } else { target.name.clone() }
}

/// Joins the names of `nodes`, as in `a, b and c`.
pub(super) fn join_names(nodes: &[&QueriedNode]) -> String {
    join_with_conjunction(&node_names(nodes), "and")
}

/// Returns the right form of a word: `one` for a single node, `many` for several.
pub(super) fn singular_or_plural(
    nodes: &[&QueriedNode],
    one: &'static str,
    many: &'static str,
) -> &'static str {
    if nodes.len() == 1 { one } else { many }
}

/// Describes what is wrong with `nodes`, as in `a and b do not answer and c does not vote`.
/// `otherwise` is the phrase for the nodes that did respond, in its singular and plural form.
pub(super) fn describe_problems(
    nodes: &[&QueriedNode],
    otherwise: (&'static str, &'static str),
) -> String {
    let clause = |matches: &dyn Fn(&QueriedNode) -> bool, (one, many)| {
        let matching: Vec<&QueriedNode> =
            nodes.iter().copied().filter(|node| matches(node)).collect();
        (!matching.is_empty()).then(|| {
            format!("{} {}", join_names(&matching), singular_or_plural(&matching, one, many))
        })
    };
    let is_paused = |node: &QueriedNode| node.is_unreachable() && node.target.is_paused;
    let is_silent = |node: &QueriedNode| node.is_unreachable() && !node.target.is_paused;
    let is_foreign = |node: &QueriedNode| matches!(node.result, Err(QueryFailure::Foreign(_)));
    let clauses = [
        clause(&is_silent, ("does not answer", "do not answer")),
        clause(&is_paused, ("is paused", "are paused")),
        clause(&is_foreign, ("belongs to another cluster", "belong to another cluster")),
        clause(&|node| node.report().is_some(), otherwise),
    ];
    clauses.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

/// Returns the advice to start, restart or resume `enough` of these unresponsive `nodes`. The
/// sentence refers to them by `names`.
pub(super) fn start_nodes_sentence(
    nodes: &[&QueriedNode],
    names: &[String],
    enough: usize,
) -> String {
    let are_all = |is_so: fn(&QueriedNode) -> bool| nodes.iter().all(|node| is_so(node));
    let verb = if are_all(|node| node.target.is_paused) {
        "Resume"
    } else if are_all(|node| matches!(node.result, Err(QueryFailure::Unresponsive))) {
        // The process is hanging but still running, so a second process could not start.
        "Restart"
    } else {
        "Start"
    };
    match enough {
        _ if enough >= names.len() => format!("{verb} {}.", join_with_conjunction(names, "and")),
        1 => format!("{verb} {}.", join_with_conjunction(names, "or")),
        some => format!("{verb} {some} of these nodes: {}.", join_with_conjunction(names, "and")),
    }
}

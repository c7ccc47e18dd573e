//! Which nodes share a process.
//!
//! The usual cluster has three `machines:`. A test that needs single nodes starts the ten of the
//! shipped file. With `PAXOSD_E2E_TEN=1`, all tests do that.
//!
//! With `PAXOSD_E2E_THREE=1`, tests run these ten in three processes: nodes whose names end with
//! the same digit share one. A test that kills a node kills the process, and the other nodes start
//! again at once.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::env_flag;

const TEN: &str = "PAXOSD_E2E_TEN";
const THREE: &str = "PAXOSD_E2E_THREE";

thread_local! {
    static IS_APART: Cell<bool> = const { Cell::new(false) };
}

/// Gives each node of this test a process of its own in any case, because `_why`.
pub fn apart(_why: &str) {
    IS_APART.set(true);
}

/// Whether the usual cluster of this test has `machines:`.
pub(crate) fn is_usual() -> bool {
    !IS_APART.get() && !env_flag(TEN) && !env_flag(THREE)
}

/// The processes that run `nodes`, each as the names of its nodes with commas between them.
pub fn processes(nodes: Vec<String>) -> Vec<String> {
    let is_on = env_flag(THREE) && !IS_APART.get();
    if is_on { machines(nodes) } else { nodes }
}

/// The same with one process for each machine.
pub fn machines(nodes: Vec<String>) -> Vec<String> {
    let mut machines = BTreeMap::<_, Vec<String>>::new();
    for node in nodes {
        machines.entry(node.chars().last()).or_default().push(node);
    }
    machines.into_values().map(|nodes| nodes.join(",")).collect()
}

/// Whether `process` runs `node`.
pub fn has(process: &str, node: &str) -> bool {
    process.split(',').any(|it| it == node)
}

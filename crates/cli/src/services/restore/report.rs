//! Tells the operator how a restored or recovered cluster continues.

use paxosd_core::backup::Plan;
use paxosd_core::kv::users::Table;
use paxosd_core::paxos::state_machine::Jump;
use paxosd_core::types::Index;

use crate::output::printable;

/// Describes `plan`, one sentence on each line. `newest` is the last restored index, and `saved`
/// has the restored users.
pub(crate) fn describe_plan(plan: &Plan, newest: Index, saved: &Table, now_ms: u64) -> String {
    let mut lines = vec![describe_indices(plan, newest, now_ms)];
    let revision = plan.jump.and_then(|jump| jump.revision_at(now_ms));
    lines.push(if revision.is_some() {
        "The keys continue at a far higher revision, and all earlier ones are compacted.".to_owned()
    } else {
        "The keys continue with the next revision, which callers may have seen before.".to_owned()
    });
    if revision >= Some(Jump::SHORT_END) {
        lines.push(
            "Revisions can have more than 14 digits, so programs in Lua, such as APISIX, can miss \
             changes."
                .to_owned(),
        );
    }
    lines.extend(describe_users(plan, saved));
    if !plan.removals.is_empty() {
        let names = plan.removals.names().map(String::as_str).collect::<Vec<_>>().join(", ");
        lines.push(format!("Later changes of tokens still hold: {}.", printable(&names)));
    }
    lines.join("\n")
}

fn describe_indices(plan: &Plan, newest: Index, now_ms: u64) -> String {
    if plan.jump.is_some_and(|jump| jump.index_at(now_ms).is_some()) {
        return "New values get far higher indices, so that no index is used again.".to_owned();
    }
    match plan.skip_to {
        Some(to) => format!("The next value gets index {}.", to.max(newest.next())),
        None => format!(
            "The next value gets index {}, which callers may have seen before.",
            newest.next()
        ),
    }
}

fn describe_users(plan: &Plan, saved: &Table) -> Option<String> {
    let Some(users) = &plan.users else {
        let text = "The users and roles are as they were saved, without their logins. Repeat any \
                    later revocations.";
        return (!saved.users.is_empty()).then(|| text.to_owned());
    };
    if !users.is_used() {
        return Some("The users and roles are left out.".to_owned());
    }
    let mut changes = Vec::from_iter(users.differing_names(saved));
    changes.extend((users.is_enabled && !saved.is_enabled).then_some("`auth enable`"));
    Some(format!(
        "Later changes of users and roles stay in force: {}.\n--users-as-saved would undo them.",
        printable(&changes.join(", "))
    ))
}

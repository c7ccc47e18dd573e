//! Each step of the year adds a caller, and revokes the last one while a host is missing.

use std::fs;

use super::hosts::{ADMIN, Desk};

pub(super) fn replace(desk: &Desk, step: usize) {
    let token = desk.ok(&format!("users add caller{step} --may read"));
    fs::write(desk.path(ADMIN).join(format!("caller{step}")), token).unwrap();
    if step > 1 {
        desk.ok(&format!("users revoke caller{}", step - 1));
    }
}

/// Checks that each client node serves the new caller, and refuses the last one.
pub(super) fn check(desk: &Desk, step: usize) {
    let listed = desk.listed().into_keys();
    for host in listed.filter(|name| name.starts_with("machine") || name.starts_with("client")) {
        let line = format!("keys list nothing --node {host}");
        desk.run_as(&format!("caller{step}"), &line).unwrap();
        if step > 1 {
            let refusal = desk.run_as(&format!("caller{}", step - 1), &line).unwrap_err();
            assert!(refusal.contains("401"), "{host}: {refusal}");
        }
    }
}

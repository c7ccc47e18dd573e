//! `paxosd why` compares the tokens of the machines.

use std::fs;

use super::site::Site;

#[test]
fn why_names_a_machine_with_other_tokens_but_not_one_with_another_order() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("token team --may read --file machine3/tokens.yaml");
    assert!(site.wait_for("why", "token file").contains("The tokens of machine3 differ"));
    let text = fs::read_to_string(site.path("machine3/tokens.yaml")).unwrap();
    for file in ["machine1/tokens.yaml", "machine2/tokens.yaml"] {
        fs::write(site.path(file), text.lines().rev().collect::<Vec<_>>().join("\r\n")).unwrap();
    }
    site.wait_for("why", "All is well.");
}

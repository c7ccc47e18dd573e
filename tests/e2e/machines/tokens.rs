//! A revoked token does not come back, and `paxosd why` and `paxosd init` compare the tokens of the
//! machines.

use std::fs;
use std::path::Path;

use super::aged::{reads, sh};
use super::init_calls::{ADMIN_FILE, PROGRAM, cluster_of, launch};
use super::site::{Site, text};

const ADMIN_TOKENS: &str = "paxosd-cluster/admin/tokens.yaml";

#[test]
fn a_machine_that_is_installed_again_from_its_directory_refuses_a_revoked_token() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&[]);
    // Version 0.4.0 wrote a copy instead of the link.
    sh(&site, &format!("cp --remove-destination {ADMIN_TOKENS} paxosd-cluster/machine1"));
    // `sed -i` replaces the file, as many editors do. The whole directory may also move.
    sh(
        &site,
        &format!(
            "cp paxosd-cluster/admin/token revoked
             paxosd token second --may read --file {ADMIN_TOKENS} > second
             sed -i '/\"admin\"/d' {ADMIN_TOKENS}
             mv paxosd-cluster moved; cp -rL moved/machine1 .; mv moved paxosd-cluster
             cp cluster.yaml machine1; cp second paxosd-cluster/admin/token"
        ),
    );
    launch(&mut site, Path::new(PROGRAM), "machine1");
    site.wait_for("why", "All is well.");
    assert_eq!(["revoked", "second"].map(|file| reads(&site, "true", file)), [false, true]);

    sh(&site, "mkdir other; cp -r paxosd-cluster/machine1 other; cp cluster.yaml other/machine1");
    let refused = text(&site.run_after("cd other/machine1", "run --name machine1"));
    assert!(refused.contains("copy that file instead of the link"), "{refused}");
}

#[test]
fn init_adds_no_machine_while_a_token_is_revoked_only_on_the_machines() {
    let site = cluster_of(1, Path::new(PROGRAM));
    let file = fs::read(site.path(ADMIN_FILE)).unwrap();
    let is_refused = || {
        let refused = site.run("init 127.0.0.12 --add");
        assert_eq!(refused.status.code(), Some(4), "{}", text(&refused));
        assert!(text(&refused).contains("differ from those of machine1"), "{}", text(&refused));
        assert_eq!(fs::read(site.path(ADMIN_FILE)).unwrap(), file);
        assert!(!site.path("paxosd-cluster/machine2").exists());
    };
    site.ok(&format!("token fired --may read --file {ADMIN_TOKENS}"));
    is_refused();

    // The administrator's own token is revoked, so the machine does not tell its tokens.
    site.ok("token second --may read,write,administer --file machine1/tokens.yaml > second");
    sh(&site, "sed -i '/\"admin\"/d' machine1/tokens.yaml");
    site.wait("it is revoked", || !reads(&site, "true", "paxosd-cluster/admin/token"));
    is_refused();
    assert!(site.ok("init --restore").contains("differ from those of machine1"));

    sh(&site, &format!("cp machine1/tokens.yaml {ADMIN_TOKENS}"));
    sh(&site, "cp second paxosd-cluster/admin/token");
    let printed = site.ok("init 127.0.0.12 --add");
    assert!(!printed.contains("warning") && !printed.contains("Then copy"), "{printed}");
}

#[test]
fn init_warns_if_it_cannot_compare_the_tokens() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&[]);
    fs::copy(site.path("cluster.yaml"), site.path(ADMIN_FILE)).unwrap();
    assert!(site.ok("init 127.0.0.12 --add").contains("cannot be compared"));
}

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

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
fn an_old_file_brings_no_token_back_until_a_command_readmits_it() {
    let mut site = cluster_of(3, Path::new(PROGRAM));
    // Tokens of the file are removed also without the users in the log.
    sh(&site, "sed -i '/users: true/d' machine3/cluster.yaml; cp machine1/tokens.yaml new");
    sh(&site, "cp new old; paxosd token gone --may read,write --file old > gone");
    site.ok("token app --common-name app --may read --file old");
    for machine in ["machine3", "machine2", "machine1"] {
        install(&site, "old", &[machine]);
        wait_until_added(&site, machine);
    }
    install(&site, "new", &["machine1", "machine2"]);
    site.wait_for("why", "of machine3 has removed tokens, which do not work: `app`, `gone`.");
    site.wait("machine3 refuses it", || !is_admitted(&site, "gone", "machine3"));

    site.wait("machine3 stores it", || site.path("machine3/data/client3.tokens").exists());
    for machine in ["machine1", "machine2", "machine3"] {
        site.kill(machine);
    }
    launch(&mut site, Path::new(PROGRAM), "machine3");
    assert!(!is_admitted(&site, "gone", "machine3"), "a restart without a quorum");

    site.kill("machine3");
    sh(&site, "rm machine3/data/*.tokens");
    launch(&mut site, Path::new(PROGRAM), "machine3");
    // A write that waited for the leader would be applied.
    let as_gone =
        format!("export PAXOSD_TOKEN_FILE=gone PAXOSD_ENDPOINTS=https://127.0.0.13:{}", site.port);
    site.wait("a write is refused before it is queued", || {
        text(&site.run_after(&as_gone, "send x --timeout-ms 4000")).contains("removed tokens")
    });
    for machine in ["machine1", "machine2"] {
        launch(&mut site, Path::new(PROGRAM), machine);
    }
    site.wait_for("why", "of machine3 has removed tokens");
    site.kill("machine3");
    sh(&site, "rm machine3/data/*.tokens");
    launch(&mut site, Path::new(PROGRAM), "machine3");
    assert!(!is_admitted(&site, "gone", "machine3"), "a restart without a local copy");

    let on_machine = "cd machine3; unset PAXOSD_TOKEN_FILE PAXOSD_CA_FILE";
    let readmit = "users readmit gone --file tokens.yaml --timeout-ms 60000";
    site.wait("it is readmitted", || site.run_after(on_machine, readmit).status.success());
    site.wait("machine3 admits it", || is_admitted(&site, "gone", "machine3"));
    install(&site, "old", &["machine1", "machine2"]);
    site.wait("machine1 admits it", || is_admitted(&site, "gone", "machine1"));
}

/// Waits until all four nodes of `machine` have read the token `gone`. Its acceptor must have seen
/// the token to vote for its removal.
fn wait_until_added(site: &Site, machine: &str) {
    site.wait("the token is added", || site.log(machine).matches("add gone").count() >= 4);
    assert!(is_admitted(site, "gone", machine));
}

#[test]
fn a_restore_keeps_a_removal_that_only_the_old_data_has() {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    sh(&site, "cp machine1/tokens.yaml new; cp new old");
    site.ok("token gone --may read --file old > gone");
    install(&site, "old", &["machine1"]);
    wait_until_added(&site, "machine1");
    site.ok("backup saved");
    install(&site, "new", &["machine1"]);
    site.wait("it is recorded", || site.log("machine1").contains("removal of tokens is recorded"));
    sh(&site, &format!("cp old {ADMIN_TOKENS}"));
    site.wait("the client knows it", || site.path("machine1/data/client1.tokens").exists());
    let refused = site.run("init --restore");
    assert!(text(&refused).contains("has tokens that were removed: gone"), "{refused:?}");
    site.kill("machine1");
    install(&site, "old", &["machine1"]);

    sh(&site, "cd machine1; rm data/*.tokens; mv data old; mkdir data; mv old data");
    let said = text(&site.run_after("cd machine1", "restore ../saved --name machine1"));
    assert!(said.contains("Later changes of tokens still hold: gone."), "{said}");
    launch(&mut site, Path::new(PROGRAM), "machine1");
    assert!(!is_admitted(&site, "gone", "machine1"));
    assert!(is_admitted(&site, "paxosd-cluster/admin/token", "machine1"));
}

#[test]
fn one_command_replaces_the_token_of_the_administrator() {
    const TOKEN: &str = "paxosd-cluster/admin/token";
    let mut site = cluster_of(1, Path::new(PROGRAM));
    let rotate = "token --rotate-admin paxosd-cluster";
    sh(&site, &format!("cp {TOKEN} first; paxosd {rotate}; cp {TOKEN} second"));
    assert_eq!(["first", "second"].map(|file| reads(&site, "true", file)), [false, true]);

    // The second run is interrupted after the cluster has recorded the token.
    sh(&site, &format!("cp {ADMIN_TOKENS} before; paxosd {rotate}; cp {TOKEN} third"));
    sh(&site, &format!("mv {TOKEN} paxosd-cluster/admin/next.token; cp second {TOKEN}"));
    sh(&site, &format!("cp before {ADMIN_TOKENS}; paxosd {rotate}; cmp third {TOKEN}"));

    site.kill("machine1");
    assert!(!site.run(rotate).status.success());
    launch(&mut site, Path::new(PROGRAM), "machine1");
    let admitted = ["first", "second", TOKEN].map(|file| is_admitted(&site, file, "machine1"));
    assert_eq!(admitted, [false, false, true]);
    site.wait_for("why", "All is well.");
    assert!(!site.ok("init 127.0.0.12 --add").contains("warning"));
}

#[test]
fn a_password_on_standard_input_logs_in() {
    let site = cluster_of(1, Path::new(PROGRAM));
    let post = r#"post() {
        curl -sSf --noproxy '*' --cacert paxosd-cluster/admin/tls/ca.crt -d "$2" \
            -H "Authorization: Bearer $(cat paxosd-cluster/admin/token)" "$URL/v3/auth/$1"; }"#;
    sh(
        &site,
        &format!(
            r#"{post}; URL=https://127.0.0.11:{}
            post user/add '{{"name": "ann", "password": "two words "}}'
            post user/grant '{{"user": "ann", "role": "root"}}'
            printf 'two words \r\n' > right; echo two words > wrong"#,
            site.port
        ),
    );
    let output = site.run_after("export PAXOSD_TOKEN=expired", "login ann < right > ann");
    assert!(output.status.success() && reads(&site, "true", "ann"), "{output:?}");
    let refused = site.run("login ann < wrong");
    assert_eq!((refused.status.code(), refused.stdout.len()), (Some(4), 0), "{refused:?}");
    assert!(text(&refused).contains("authentication failed"), "{refused:?}");
    assert_eq!(site.run("login ann < /dev/null").status.code(), Some(2));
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

fn install(site: &Site, file: &str, machines: &[&str]) {
    for machine in machines {
        sh(site, &format!("cp {file} {machine}/next; mv {machine}/next {machine}/tokens.yaml"));
    }
}

/// Waits until `machine` either serves or refuses the token in `file`, and returns which.
fn is_admitted(site: &Site, file: &str, machine: &str) -> bool {
    let before = format!("export PAXOSD_TOKEN_FILE={file}");
    let mut is_served = false;
    site.wait("the machine decides", || {
        let output = site.run_after(&before, &format!("keys list --node {machine}"));
        is_served = output.status.success();
        is_served || text(&output).contains("not valid in this cluster")
    });
    is_served
}

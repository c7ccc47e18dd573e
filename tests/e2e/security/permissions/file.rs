//! The token file while it is written, its passwords, and who needs none.

use std::fs;
use std::process::Command;

use paxosd::http::Permission;
use paxosd::http::access::Tokens;
use serde_json::{Value, json};
use testkit::config::write_config;

use super::{TEAM_A, ask, cluster_of};
use crate::support::raw;

#[test]
fn a_file_that_is_being_written_does_not_count() {
    let cluster = cluster_of(&[TEAM_A]);
    let file = &cluster.config.api.tokens_file;
    let [pipe, whole] = ["pipe", "whole"].map(|name| cluster.data_dir().join(name));
    let with_b =
        fs::read_to_string(file).unwrap() + "\n" + &Tokens::line("b", "b", &[Permission::Read]);
    fs::write(&whole, with_b).unwrap();
    // Through a pipe, a node reads an empty file exactly once, however slow this test is.
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    fs::rename(pipe, file).unwrap();
    let writer = fs::File::options().write(true).open(file).unwrap();
    fs::rename(whole, file).unwrap();
    drop(writer);
    let log = cluster.poll("all four nodes have the whole file", || {
        Some(cluster.log(&cluster.process_of("client1")))
            .filter(|it| it.matches("add b").count() == 4)
    });
    assert!(!log.contains("remove a"), "{log}");
}

#[test]
fn every_password_that_logs_in_gives_a_token_that_works() {
    let cluster = cluster_of(&[]);
    let passwords = ["plain", "two words", "señha", " edge ", "tab\t\n.", "paxosd-base64.YQ=="];
    let line = |(number, it)| Tokens::line(&format!("u{number}"), it, &[Permission::Read]);
    let lines: String = passwords.into_iter().enumerate().map(line).collect();
    fs::write(&cluster.config.api.tokens_file, lines).unwrap();
    let port = cluster.node("client1").api_port;
    for password in passwords {
        let login = json!({ "name": "any", "password": password });
        let header = cluster.poll("the password logs in", || {
            let answer = ask(port, "", "POST /v3/auth/authenticate", &login).body;
            let answer: Value = serde_json::from_str(&answer).unwrap();
            Some(format!("authorization: {}", answer["token"].as_str()?))
        });
        let range = raw::call(port, "POST", "/v3/kv/range", &[&header], br#"{"key": "eA=="}"#);
        assert_eq!(range.status, 200, "{password:?}: {}", range.body);
    }
}

#[test]
fn a_setting_that_the_log_names_opens_the_member_list_and_nothing_else() {
    let cluster = cluster_of(&[]);
    let call = |path| raw::call(cluster.node("client1").api_port, "POST", path, &[], b"{}");
    assert_eq!(call("/v3/cluster/member/list").status, 400);
    cluster.wait_logged(&cluster.process_of("client1"), "api.open_member_list: true");
    let mut config = cluster.config.clone();
    config.api.open_member_list = true;
    write_config(&config, &cluster.config_file());
    cluster.poll("the list is open", || call("/v3/cluster/member/list").body.find("clientURLs"));
    assert!(call("/v3/maintenance/status").body.contains("user name is empty"));
}

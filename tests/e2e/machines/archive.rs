//! Runs the commands of the manual about users and about the archive. tests/package runs the unit.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use testkit::documents::{commands, read};

use super::etcd_flags::CERTIFY;
use super::member::Member;
use super::site::{Site, text};
use crate::backups::archive::tools::{Running, S3};

const MACHINES: [&str; 3] = ["machine1", "machine2", "machine3"];

/// Writes that were confirmed so long before all machines are lost must be in the archive.
const LOSS_MAX: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs MinIO"]
fn a_deleted_prefix_and_a_lost_site_come_back_as_the_manual_says() {
    let mut site = Site::new();
    let s3 = S3 { port: site.reserved.take(), dir: site.path("s3") };
    let _server = s3.start();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&MACHINES);
    site.wait_for("why", "All is well.");
    run(&site, &commands(&read("docs/operate/users.md"))[..4]);

    let [page, _] = manual();
    let [
        prepare @ ..,
        _install,
        _enable,
        env,
        list,
        check,
        extract,
        import,
        files,
        restore,
        _drill,
    ] = &page[..]
    else {
        panic!("{page:?}")
    };
    run(&site, prepare);
    let caller = "cp $PAXOSD_CA_FILE old-ca.crt; paxosd users add old --may read > old.token";
    run(&site, &[caller.to_owned()]);
    let variables = s3.variables().map(|(name, value)| format!("{name}={value}\n")).concat();
    fs::write(site.path("archiver/archive.env"), variables + "ARCHIVE=s3://backups/paxos\n")
        .unwrap();
    let archiver = start_archiver(&site);
    site.ok("keys put orders/2 paid --timeout-ms 60000");
    site.ok("keys put other x --timeout-ms 60000");
    site.ok("keys delete --prefix o --timeout-ms 60000");

    let (mut confirmed, begin) = (Vec::new(), Instant::now());
    let mut write = |site: &Site| {
        let key = format!("load/{:05}", confirmed.len());
        site.ok(&format!("keys put {key} x --timeout-ms 60000"));
        confirmed.push((key, Instant::now()));
    };
    while begin.elapsed() < LOSS_MAX {
        write(&site);
    }
    let undo = [env, list, check, &extract.replace("42", &audited(&site)), import];
    assert!(run(&site, &undo.map(String::clone)).contains(" -03:00, the cluster"));
    assert_eq!(site.ok("keys list o"), "orders/1\norders/2\n");
    let undone = Instant::now();
    while undone.elapsed() < LOSS_MAX {
        write(&site);
    }

    let destroyed = Instant::now();
    drop(archiver);
    destroy_and_install(&mut site, &format!("{files} 127.0.0.21 127.0.0.22 127.0.0.23"));
    let restore = restore.replace("sudo -u paxosd", "").replace("/etc/paxosd", "machine1");
    run(&site, &["cp archiver/* machine1".to_owned(), restore.replace("NAME", "machine1")]);
    site.start(&MACHINES);
    site.wait_for("why", "All is well.");
    assert_eq!(site.ok("keys get orders/2"), "paid");
    let keys = site.ok("keys list load/");
    for (key, at) in confirmed {
        assert!(destroyed - at < LOSS_MAX || keys.contains(&key), "{key} is lost");
    }
    let old_caller =
        "PAXOSD_CA_FILE=old-ca.crt PAXOSD_TOKEN_FILE=old.token paxosd keys get orders/2";
    assert_eq!(run(&site, &[old_caller.to_owned()]), "paid");
    // Its token has come back too.
    start_archiver(&site).stop();
    let both = shell(&site, &format!("{env}; {check}; {extract}")).output().unwrap();
    assert!(
        text(&both).contains("can be restored") && text(&both).contains("--cluster ID"),
        "{both:?}"
    );
}

#[test]
#[ignore = "needs openssl, curl and jq"]
fn the_same_is_true_under_the_flags_of_etcd() {
    let mut site = Site::new();
    let [page, own] = manual();
    let [folder, key, .., list, check, extract, import, _, _, _] = &page[..] else { panic!() };
    let [place, login, token, env, archive, _flags, print, restore] = &own[..] else {
        panic!("{own:?}")
    };
    let files = "cp client-ca.crt ca.crt; echo ARCHIVE=$PWD/archive > archiver/archive.env";
    run(&site, &[CERTIFY, folder, key, files].map(str::to_owned));
    let members @ [first, ..] = &Member::all::<3>(&mut site, "m", "https");
    for member in members {
        member.start(&mut site, "");
    }
    first.put(&site);
    let server = first.serving(&site);
    server.ask("/v3/auth/user/add", &json!({ "name": "root", "password": "PASSWORD" }));
    server.ask("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    server.ask("/v3/auth/enable", &json!({}));
    let place = place.replace("10.0.0.1:2379", &format!("127.0.0.1:{}", first.port));
    let begin = format!("unset PAXOSD_CONFIG; {place}; {env}");
    fs::write(site.path("password"), "PASSWORD\n").unwrap();
    let login = login.replace(')', " < password)");
    let as_root =
        |site: &Site, lines: &[&str]| run(site, &[format!("{begin}; {login}"), lines.join("\n")]);
    as_root(&site, &[token, "paxosd users add shop --may read > shop.token"]);
    let archive = format!("{begin}; export {}", archive.replace(" paxosd ", "; exec paxosd "));
    let archiver = Running::archiver(shell(&site, &archive));
    as_root(&site, &["paxosd keys put orders/1 open", "paxosd keys delete --prefix orders/"]);
    archiver.stop();

    let undone = as_root(&site, &[list, check, &extract.replace("42", &audited(&site)), import]);
    assert!(undone.contains("imported 1 key") && !undone.contains("warning"), "{undone}");
    Running::archiver(shell(&site, &archive)).stop();

    // A member has a certificate of a private CA, as a company's S3 has.
    let s3 = "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AWS_ENDPOINT_URL=$PAXOSD_ENDPOINTS";
    for (more, error) in [("", "AWS_CA_BUNDLE"), ("AWS_CA_BUNDLE=ca.crt", "status code")] {
        let said = as_root(&site, &[&format!("{s3} {more} paxosd archive list s3://a || true")]);
        assert!(said.contains(error), "{said}");
    }

    for name in ["m1", "m2", "m3"] {
        site.kill(name);
        fs::remove_dir_all(site.path(&format!("{name}.etcd"))).unwrap();
    }
    run(&site, &[print.replace("FLAGS", &first.flags)]);
    let printed = fs::read_to_string(site.path("member.yaml")).unwrap();
    let name = printed.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    run(&site, &[begin.clone(), restore.replace("NAME", name)]);
    for member in members {
        member.start(&mut site, "");
    }
    let get = format!("{begin}; PAXOSD_TOKEN_FILE=shop.token paxosd keys get orders/1");
    site.wait("the old token reads", || text(&shell(&site, &get).output().unwrap()) == "open");
}

/// The commands of the page: for `paxosd init`, and for `paxosd etcd`.
fn manual() -> [Vec<String>; 2] {
    let page = read("docs/operate/archive.md");
    <[&str; 2]>::from(page.split_once("## With `paxosd etcd`").unwrap()).map(commands)
}

/// The revision in the audit line of the deletion.
fn audited(site: &Site) -> String {
    let find = || {
        let logs: String = site.running.keys().map(|name| site.log(name)).collect();
        let line = logs.lines().find(|line| line.contains("delete_range"))?;
        Some(line.split_once("revision=")?.1.to_owned())
    };
    site.wait("the deletion is logged", || find().is_some());
    find().unwrap()
}

fn destroy_and_install(site: &mut Site, prepare: &str) {
    for machine in MACHINES {
        site.kill(machine);
        fs::remove_dir_all(site.path(machine).join("data")).unwrap();
        fs::rename(site.path(machine), site.path("paxosd-cluster").join(machine)).unwrap();
    }
    run(site, &[prepare.to_owned()]);
    site.start(&[]);
    fs::rename(site.path("paxosd-cluster/machine1"), site.path("machine1")).unwrap();
    fs::copy(site.path("cluster.yaml"), site.path("machine1/cluster.yaml")).unwrap();
}

/// On the first machine, as the unit says.
fn start_archiver(site: &Site) -> Running {
    let unit = read("packaging/paxosd-archive.service").replace("/etc/paxosd", ".");
    let [variables, file, command] = ["Environment=", "EnvironmentFile=", "ExecStart=/usr/bin/"]
        .map(|name| unit.lines().find_map(|line| line.strip_prefix(name)).unwrap());
    let there = "cp archiver/* machine1; cd machine1; unset PAXOSD_CA_FILE; set -a";
    Running::archiver(shell(site, &format!("{there}; {variables}; . {file}; exec {command}")))
}

pub(super) fn shell(site: &Site, script: &str) -> Command {
    if !site.path("paxosd").exists() {
        symlink(env!("CARGO_BIN_EXE_paxosd"), site.path("paxosd")).unwrap();
    }
    site.command(&format!("export PATH=$PWD:/usr/bin:/bin TZ=BRT3; set -e\n{script}\nexit"), "")
}

pub(super) fn run(site: &Site, commands: &[String]) -> String {
    let output = shell(site, &commands.join("\n")).output().unwrap();
    assert!(output.status.success(), "{commands:?}: {output:?}");
    text(&output)
}

//! Runs the commands of the manual about users and about the archive. tests/package runs the unit.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use testkit::documents::{commands, read};

use super::site::{Site, text};
use crate::archive::tools::{Running, S3};

const MACHINES: [&str; 3] = ["machine1", "machine2", "machine3"];

/// Writes that were confirmed so long before all machines are lost must be in the archive.
const LOSS_MAX: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs MinIO"]
fn a_deleted_prefix_and_a_lost_site_come_back_as_the_manual_says() {
    let mut site = Site::new();
    symlink(env!("CARGO_BIN_EXE_paxosd"), site.path("paxosd")).unwrap();
    let s3 = S3 { port: site.reserved.take(), dir: site.path("s3") };
    let _server = s3.start();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&MACHINES);
    site.wait_for("why", "All is well.");
    run(&site, &commands(&read("docs/operate/users.md"))[..4]);

    let page = commands(&read("docs/operate/archive.md"));
    let [prepare @ .., _install, _enable, env, list, check, extract, import, restore] = &page[..]
    else {
        panic!("{page:?}")
    };
    run(&site, prepare);
    let variables = s3.variables().map(|(name, value)| format!("{name}={value}\n")).concat();
    fs::write(site.path("archiver/archive.env"), variables + "ARCHIVE=s3://backups/paxos\n")
        .unwrap();
    let archiver = start_archiver(&site);
    site.ok("keys put orders/2 paid --timeout-ms 60000");
    site.ok("keys put other x --timeout-ms 60000");
    // Each learner notes its own time for a write.
    for machine in MACHINES {
        site.ok(&format!("keys get other --node {machine} --timeout-ms 60000"));
    }
    let before = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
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
    let undo = [env, list, check, &extract.replace("14:05", &before), import];
    assert!(run(&site, &undo.map(String::clone)).contains(" -03:00, the cluster"));
    assert_eq!(site.ok("keys list o"), "orders/1\norders/2\n");
    let undone = Instant::now();
    while undone.elapsed() < LOSS_MAX {
        write(&site);
    }

    let destroyed = Instant::now();
    drop(archiver);
    destroy_and_install(&mut site);
    let restore = restore.replace("sudo -u paxosd", "").replace("/etc/paxosd", "machine1");
    run(&site, &["cp archiver/* machine1".to_owned(), restore]);
    site.start(&MACHINES);
    site.wait_for("why", "All is well.");
    assert_eq!(site.ok("keys get orders/2"), "paid");
    let keys = site.ok("keys list load/");
    for (key, at) in confirmed {
        assert!(destroyed - at < LOSS_MAX || keys.contains(&key), "{key} is lost");
    }
    // Its token has come back too.
    start_archiver(&site).stop();
    let both = shell(&site, &format!("{env}; {check}")).output().unwrap();
    assert!(text(&both).contains("--cluster ID"), "{both:?}");
}

fn destroy_and_install(site: &mut Site) {
    for machine in MACHINES {
        site.kill(machine);
        fs::remove_dir_all(site.path(machine)).unwrap();
    }
    fs::remove_dir_all(site.path("paxosd-cluster")).unwrap();
    site.ok("init 127.0.0.14 127.0.0.15 127.0.0.16");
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

fn shell(site: &Site, script: &str) -> Command {
    site.command(&format!("export PATH=$PWD:/usr/bin:/bin TZ=BRT3; set -e\n{script}\nexit"), "")
}

fn run(site: &Site, commands: &[String]) -> String {
    let output = shell(site, &commands.join("\n")).output().unwrap();
    assert!(output.status.success(), "{commands:?}: {output:?}");
    text(&output)
}

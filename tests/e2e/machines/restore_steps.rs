//! The steps that `paxosd init --restore` prints, and restores that fail, are forgotten, or are run
//! on too many machines.

use std::fs;
use std::path::Path;

use super::aged::{calling, sh};
use super::archive::shell;
use super::group::Group;
use super::init_calls::{ADMIN_FILE, PROGRAM, cluster, cluster_of, launch};
use super::member::Member;
use super::site::Site;

const MACHINES: [&str; 3] = ["machine1", "machine2", "machine3"];

/// Creates stand-ins for the tools of a real host. The directory of a machine is its home and its
/// /etc/paxosd, and a link gives that directory the name of the host. `systemctl stop` kills the
/// process that holds the locks of that machine. `systemctl enable` only prints the unit.
const STAND_INS: &str = r#"
for number in 1 2 3; do ln -s machine$number 127.0.0.1$number; done
cat >scp <<'END'
#!/bin/bash
target=${!#}
cp -L "${@:1:$#-1}" "${target%:}/"
END
cat >sudo <<'END'
#!/bin/sh
if [ "$1" = paxosd ]; then exec "$@" --config cluster.yaml; else exec "$@"; fi
END
cat >systemctl <<'END'
#!/bin/sh
[ "$*" = 'stop paxosd@*' ] || exec echo "$@"
for lock in data/acceptor?/lock data/learner?/lock; do
    [ ! -e $lock ] || flock -n $lock true || kill -9 $(cut -d ' ' -f 1 $lock)
    [ ! -e $lock ] || flock $lock true
done
END
chmod +x scp sudo systemctl"#;

/// A command that `paxosd init --restore` has printed.
struct Step {
    /// Where the command runs. `None` is the administrator's machine.
    host: Option<String>,
    command: String,
}

#[test]
fn twelve_printed_commands_restore_three_running_machines() {
    let mut site = cluster(Path::new(PROGRAM));
    sh(&site, STAND_INS);
    sh(&site, "paxosd backup BACKUP; paxosd keys put hello lost --timeout-ms 60000");

    let steps = printed_steps(&site);
    assert_eq!(1 + steps.len(), 12);
    follow(&mut site, &steps);

    site.wait_for_members(&[1, 2, 3]);
    assert_eq!(site.ok("keys get hello"), "world");
    let sent = site.ok("send new --timeout-ms 60000 --output json");
    let index = sent.parse::<serde_json::Value>().unwrap()["index"].as_u64().unwrap();
    assert!(index > 1 << 40, "the indices of lost values are used again: {sent}");
    sh(&site, "for it in 1 2 3; do ls machine$it/data/before-restore-1/learner$it/segments; done");

    // Neither the same command again nor the folder of a drill touches a running machine.
    site.ok("init --restore --drill 127.0.0.21 127.0.0.22 127.0.0.23");
    for (folder, refusal) in [
        ("machine2", "machine2 has already run with these files"),
        ("../paxosd-cluster-drill/machine2", "has the data of the cluster `paxos`"),
    ] {
        let command = format!("cd machine2; ! sudo paxosd restore BACKUP --install {folder}");
        let said = sh(&site, &command);
        assert!(said.contains(refusal), "{said}");
    }
    // Nor does the folder of another machine, or of another cluster with the same name.
    site.ok("init 127.0.0.21 127.0.0.22 --dir other");
    site.ok("init --restore --dir other");
    site.ok("init --restore");
    let install = |folder| format!("sudo paxosd restore BACKUP --install ../{folder}");
    for (folder, refusal) in [
        ("paxosd-cluster/machine3", "this host is machine2, but the folder is for machine3"),
        ("other/machine2", "this host belongs to another cluster"),
    ] {
        let said = sh(&site, &format!("cd machine2; ! {}", install(folder)));
        assert!(said.contains(refusal), "{said}");
    }
    site.wait_for("why", "All is well.");

    let replace = format!("{} --replace-other", install("paxosd-cluster/machine3"));
    let saved = "ls before-restore-1/machine2.key";
    sh(&site, &format!("cd machine2; {replace}; ls data/before-restore-2/learner2; {saved}"));
}

#[test]
fn a_revocation_that_the_first_machine_has_missed_stays_in_force() {
    let mut site = cluster(Path::new(PROGRAM));
    sh(&site, STAND_INS);
    site.wait_for("why", "All is well.");
    sh(&site, "paxosd users add ann --may read; paxosd users add bob --may read");
    site.ok("backup BACKUP");
    site.kill("machine1");
    site.ok("keys put hello later --timeout-ms 60000");
    site.ok("users revoke bob --timeout-ms 60000");
    // A machine that has lost its disk can restore too.
    fs::remove_dir_all(site.path("machine1/data")).unwrap();
    let steps = printed_steps(&site);
    follow(&mut site, &steps[..steps.len() - 1]);

    let why = wait_for_why(&site, "has changes of users that the restore has missed");
    assert!(why.contains("with `--name learner1` and without --install"), "{why}");
    let number = if why.contains("before-restore-1/learner2") { 2 } else { 3 };
    site.kill("machine1");
    let copy = format!("cp -r ../machine{number}/data/before-restore-1 data/copied");
    let restore = "sudo paxosd restore BACKUP --name learner1";
    sh(&site, &format!("cd machine1; mv data/learner1 away; {copy}; {restore}"));
    launch(&mut site, Path::new(PROGRAM), "machine1");

    site.wait_for_members(&[1, 2, 3]);
    let users = site.wait_for("users list", "ann");
    assert!(!users.contains("bob"), "{users}");

    // The operator can ask for the old users, although the other machines know better.
    let mut steps = printed_steps(&site);
    for step in steps.iter_mut().filter(|step| step.command.contains("--install")) {
        step.command += " --users-as-saved";
    }
    follow(&mut site, &steps);
    site.wait_for("users list", "bob");
}

#[test]
fn a_wrong_input_changes_nothing_and_a_prepared_machine_forms_no_empty_cluster() {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    sh(&site, STAND_INS);
    site.ok("backup BACKUP");
    let steps = printed_steps(&site);
    follow(&mut site, &steps[..1]);

    let files = "cd machine1; ls data; cksum *.crt *.key cluster.yaml";
    let before = sh(&site, &format!("head -c -9 BACKUP >machine1/cut; mkdir machine1/no; {files}"));
    for input in ["mistyped", "cut", "- <cut", "no", "BACKUP --at 14:05"] {
        sh(&site, &format!("cd machine1; ! sudo paxosd restore {input} --install machine1"));
        assert_eq!(sh(&site, files), before, "{input}");
    }
    assert_eq!(site.ok("keys get hello"), "world", "the machine still runs");

    follow(&mut site, &steps);
    site.wait_for("why", "All is well.");
    assert_eq!(site.ok("keys get hello"), "world");

    site.kill("machine1");
    sh(&site, "rm -r machine1; cp -rL paxosd-cluster/machine1 .");
    launch(&mut site, Path::new(PROGRAM), "machine1");
    wait_for_why(&site, "was made to join a cluster");
}

#[test]
#[ignore = "needs root"]
fn root_installs_and_restores_for_the_user_of_the_package() {
    let site = cluster_of(1, Path::new(PROGRAM));
    sh(&site, STAND_INS);
    site.ok("backup BACKUP");
    site.ok("init 127.0.0.21 --dir new");
    site.ok("init --restore --dir new");
    // Only these commands see the new /etc and /var/lib.
    let script = "mount -n -t tmpfs none /etc; mount -n -t tmpfs none /var/lib
        echo paxosd:x:4711:4711::/:/bin/false >/etc/passwd
        paxosd restore BACKUP --install new/machine1 >/dev/null
        find /etc/paxosd/* /var/lib/paxosd ! -uid 4711; find /etc/paxosd/* ! -perm 400
        ls /var/lib/paxosd/learner1/identity.json";

    let said = sh(&site, &format!("unshare --mount sh -ec '{script}'"));

    assert_eq!(said, "/var/lib/paxosd/learner1/identity.json\n");
}

#[test]
fn init_warns_if_it_cannot_renew_the_key_of_the_nodes() {
    let site = Site::new();
    site.ok("init 127.0.0.11");
    sh(&site, &format!("sed -i 's|^api:$|&\\n  node_key_file: /run/keys/node.key|' {ADMIN_FILE}"));

    let said = site.ok("init --restore");

    assert!(said.contains("warning: the key of the nodes is not renewed"), "{said}");
}

#[test]
fn a_member_with_the_printed_flags_starts_only_after_its_restore() {
    let mut group = Group::of::<1>("http");
    sh(&group.site, &format!("{}; paxosd backup saved", calling(&group)));
    group.wipe(0);
    let Member { port, peer_port, .. } = group.members[0];
    let printed = group.site.ok(&format!("init --restore m1={}", group.url(peer_port)));
    let is_flag = |word: &&str| word.starts_with("--") && word.contains('=');
    let flags = printed.split_whitespace().filter(is_flag).collect::<Vec<_>>().join(" ");
    group.members[0] = Member::at("m1".to_owned(), ("http", port, peer_port), &flags);

    for attempt in ["true".to_owned(), format!("! {}", restore_member("mistyped"))] {
        print_config(&group);
        sh(&group.site, &attempt);
        let refusal = group.refusal(&group.members[0], "");
        assert!(refusal.contains("restore the backup first"), "{refusal}");
    }
    sh(&group.site, &restore_member("saved"));
    group.start_all();
    group.members[0].assert_has_key(&group.site);
    group.why("All is well.");
}

#[test]
fn no_empty_cluster_forms_after_a_failed_restore_until_the_note_is_deleted() {
    let mut group = Group::of::<1>("http");
    sh(&group.site, &format!("{}; paxosd backup saved; head -c -9 saved >cut", calling(&group)));
    for failure in [
        restore_member("cut"),
        restore_member("saved").replace("--name m1", "--name mistyped"),
        "paxosd recover absent --config member.yaml --name m1 --yes".to_owned(),
    ] {
        group.wipe(0);
        print_config(&group);
        sh(&group.site, &format!("! {failure}"));
        group.members[0].start(&mut group.site, "");
        // Without a cluster, nobody can log in at the callers' port.
        let why = "why --config m1.etcd/from-flags.yaml";
        group.site.wait_for(why, "A restore has failed or is missing on learner1, so");
    }
    assert!(group.site.log("m1").contains("a restore on this machine has failed"));
    // The files of the nodes that have waited are no obstacle.
    group.stop_all();
    sh(&group.site, &restore_member("- <saved"));
    group.start_all();
    group.members[0].assert_has_key(&group.site);

    group.wipe(0);
    sh(&group.site, &format!("! {}; rm m1.etcd/restore-failed", restore_member("mistyped")));
    group.start_all();
    group.why("All is well.");
}

#[test]
fn why_names_the_option_in_which_the_restores_of_two_machines_differ() {
    let mut site = cluster(Path::new(PROGRAM));
    site.ok("backup saved");
    site.ok("init --restore");
    let inputs = ["saved", "saved --keep-indices", "mistyped || true"];
    for (name, backup) in MACHINES.into_iter().zip(inputs) {
        site.kill(name);
        let restore = format!("paxosd restore --name {name} ../{backup}");
        sh(&site, &format!("rm -r {name}; cp -rL paxosd-cluster/{name} .; cd {name}; {restore}"));
    }
    for name in MACHINES {
        launch(&mut site, Path::new(PROGRAM), name);
    }

    let why = wait_for_why(&site, "were restored differently: --keep-indices is ");
    assert!(!why.contains("--skip-to") && !why.contains("the data is"), "{why}");
    assert!(why.contains("stop learner2, move its directory away, and start it again"), "{why}");

    site.kill("machine2");
    fs::remove_dir_all(site.path("machine2/data/learner2")).unwrap();
    launch(&mut site, Path::new(PROGRAM), "machine2");
    // The failure on machine3 no longer matters, because the cluster has the data.
    site.wait_for_members(&[1, 2, 3]);
    assert_eq!(site.ok("keys get hello"), "world");
}

/// Runs `paxosd init --restore`, and returns the commands that it prints.
fn printed_steps(site: &Site) -> Vec<Step> {
    let mut host = None;
    let mut steps = Vec::new();
    for line in site.ok("init --restore").lines() {
        if let Some(place) = line.strip_prefix("On ").and_then(|rest| rest.strip_suffix(':')) {
            host = (place != "this machine").then(|| place.to_owned());
        } else if let Some(command) = line.strip_prefix("  ") {
            steps.push(Step { host: host.clone(), command: command.to_owned() });
        }
    }
    steps
}

/// Runs each of the `steps` on its host, and starts the machines whose units they enable.
fn follow(site: &mut Site, steps: &[Step]) {
    for Step { host, command } in steps {
        let script = format!("cd {}; {command}", host.as_deref().unwrap_or("."));
        if command == "paxosd status" {
            site.wait("it is healthy", || shell(site, &script).output().unwrap().status.success());
            continue;
        }
        let said = sh(site, &script);
        assert!(!said.contains("warning"), "{command}: {said}");
        if let Some(name) = said.trim().strip_prefix("enable --now paxosd@") {
            launch(site, Path::new(PROGRAM), name);
        }
    }
}

/// Waits until `paxosd why` says `wanted`, and returns its text without line breaks.
fn wait_for_why(site: &Site, wanted: &str) -> String {
    let unwrapped = |why: &str| why.split_whitespace().collect::<Vec<_>>().join(" ");
    unwrapped(&site.wait_until("why", |why| unwrapped(why).contains(wanted)))
}

/// Writes `member.yaml` from the flags of the only member.
fn print_config(group: &Group) {
    sh(&group.site, &format!("paxosd etcd {} --print-config >member.yaml", group.members[0].flags));
}

/// Returns the command that restores `backup` on the member `m1`.
fn restore_member(backup: &str) -> String {
    format!("paxosd restore {backup} --config member.yaml --name m1")
}

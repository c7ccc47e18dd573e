//! Directories that paxosd refuses to take over. Each refusal leaves all files as they were.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::PathBuf;

use rustix::process::Signal;

use super::operator::{LATE_COMMITS, etcd_minor_version};
use crate::machines::group::Group;
use crate::machines::member::Member;
use crate::machines::site::Site;

/// The size of a page of etcd's database. The first two pages describe the file.
const PAGE_BYTES: usize = 4096;

/// A change of the bytes of a file, with its description.
type Damage = (&'static str, fn(&mut Vec<u8>));

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_damaged_or_truncated_log_is_refused() {
    let damages: [Damage; 5] = [
        ("a changed byte in an applied entry", |bytes| change_value(bytes, "value-10")),
        ("a changed byte in an entry to replay", |bytes| change_value(bytes, "late-1")),
        ("an end before the database's", |bytes| bytes.truncate(find(bytes, "value-10"))),
        ("zeros in the middle", |bytes| {
            let sector = find(bytes, "value-10") / 512 * 512;
            bytes[sector..sector + 512].fill(0);
        }),
        ("no bytes", Vec::clear),
    ];
    assert_each_is_refused("member/wal", ".wal", &damages);
}

/// etcd preallocates the file, so an interrupted write leaves zeros, and does not shorten the file.
#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_log_that_is_truncated_among_the_entries_to_replay_is_refused() {
    let damage: Damage = ("an end in a record", |bytes| bytes.truncate(find(bytes, "late-1")));
    assert_each_is_refused("member/wal", ".wal", &[damage]);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_damaged_or_truncated_snap_file_is_refused_if_it_has_the_members() {
    // From etcd 3.6 on, the database has the members, and the takeover needs no `.snap` file.
    if etcd_minor_version() >= 6 {
        let mut group = killed_member();
        fs::write(newest_file(&group, "member/snap", ".snap"), "").unwrap();
        return assert_takes_over(&mut group);
    }
    let damages: [Damage; 3] = [
        ("a changed byte", |bytes| {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        }),
        ("half of the bytes", |bytes| bytes.truncate(bytes.len() / 2)),
        ("no bytes", Vec::clear),
    ];
    assert_each_is_refused("member/snap", ".snap", &damages);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_damaged_or_truncated_database_is_refused() {
    let damages: [Damage; 4] = [
        ("zeros in the first two pages", |bytes| bytes[..2 * PAGE_BYTES].fill(0)),
        ("zeros in all other pages", |bytes| bytes[2 * PAGE_BYTES..].fill(0)),
        ("three pages", |bytes| bytes.truncate(3 * PAGE_BYTES)),
        ("no bytes", Vec::clear),
    ];
    assert_each_is_refused("member/snap", "db", &damages);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_directory_in_use_is_refused() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    // A paused etcd keeps its locks, and changes no file.
    group.site.signal("m1", Signal::STOP);
    let etcd = group.site.running.remove("m1").unwrap();
    let [client, peer] = [group.site.port, group.site.peer_port].map(|port| group.url(port));
    let other_ports = format!("--listen-client-urls {client} --listen-peer-urls {peer}");
    for flags in ["", &other_ports] {
        let error = group.refusal_of(0, flags);
        assert!(error.contains("in use"), "{error}");
    }
    etcd.signal(Signal::CONT);
    group.assert_all_serve(None);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_copy_with_another_peer_url_is_refused_and_calls_no_member() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.stop_all();
    let listen = |member: &Member| TcpListener::bind(("127.0.0.1", member.peer_port)).unwrap();
    let listeners: Vec<TcpListener> = group.members.iter().map(listen).collect();
    let [stored, other] =
        [group.members[0].peer_port, group.site.peer_port].map(|it| group.url(it));
    group.members[0].flags = group.members[0].flags.replace(&stored, &other);
    let error = group.refusal_of(0, "");
    assert!(error.contains("another peer URL") && error.contains(&stored), "{error}");
    for listener in listeners {
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

/// Applies each damage to the newest file in `folder` whose name ends with `suffix`. Checks that
/// the refusal names the file or its folder, and that the takeover succeeds without the damage.
fn assert_each_is_refused(folder: &str, suffix: &str, damages: &[Damage]) {
    let mut group = killed_member();
    let path = newest_file(&group, folder, suffix);
    let original = fs::read(&path).unwrap();
    for (description, damage) in damages {
        eprintln!("{} has {description}", path.display());
        let mut bytes = original.clone();
        damage(&mut bytes);
        fs::write(&path, bytes).unwrap();
        let error = group.refusal_of(0, "");
        assert!(error.contains(folder), "{description}: {error}");
    }
    fs::write(&path, original).unwrap();
    assert_takes_over(&mut group);
}

fn newest_file(group: &Group, folder: &str, suffix: &str) -> PathBuf {
    let files = fs::read_dir(group.site.path("m1.etcd").join(folder)).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().ends_with(suffix)).max().unwrap()
}

/// Checks that the takeover of [`killed_member`] succeeds, with the writes in the log.
fn assert_takes_over(group: &mut Group) {
    group.take_over();
    group.assert_all_serve(None);
    assert_eq!(group.client(None).range("late/").len(), 5);
}

/// Returns a killed etcd that has a `.snap` file, and whose last writes are only in its log.
fn killed_member() -> Group {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "--snapshot-count 20");
    let mut client = group.client(None);
    for number in 0..50 {
        client.put(&format!("keys/{number}"), &format!("value-{number:02}{:200}", ""));
    }
    client.move_on();
    group.stop(0, Signal::TERM);
    group.start_etcd(0, &format!("{LATE_COMMITS} --snapshot-count 1000"));
    let revisions = [0, 1, 2, 3, 4]
        .map(|number| client.put(&format!("late/{number}"), &format!("late-{number}{:600}", "")));
    group.stop_all();
    assert!(group.database_revision(0) < revisions[1]);
    group
}

fn change_value(bytes: &mut [u8], value: &str) {
    bytes[find(bytes, value)] ^= 1;
}

fn find(bytes: &[u8], text: &str) -> usize {
    bytes.windows(text.len()).position(|window| window == text.as_bytes()).unwrap()
}

//! Each kind of file with each kind of damage, on one of three machines.

use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::{
    LEARNERS, append, assert_has_all, done, files, fill_volumes, flip, metric, overwrite, put,
    restart, small, value_at, wait_sound,
};
use crate::Cluster;

/// The node, the folder, a part of the name, and whether it is the newest of these or the oldest.
type Kind = (&'static str, &'static str, &'static str, bool);

const KINDS: [Kind; 10] = [
    ("learner2", "segments", ".seg", false),
    ("learner2", "values", ".vol", false),
    ("learner2", "snapshots", "-", false),
    ("learner2", "", "start", false),
    ("learner2", "", "checkpoint", false),
    ("learner2", "segments", ".seg", true),
    ("learner2", "", "identity.json", false),
    ("acceptor2", "segments", ".seg", true),
    ("acceptor2", "segments", ".seg", false),
    ("acceptor2", "", "identity.json", false),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    FlippedBit,
    ZeroedSector,
    CutInHalf,
    Missing,
}

const HARMS: [Harm; 4] = [Harm::FlippedBit, Harm::ZeroedSector, Harm::CutInHalf, Harm::Missing];

#[test]
fn a_machine_repairs_each_kind_of_file_after_a_start() {
    play(KINDS.into_iter().zip(HARMS.into_iter().cycle()), true);
}

#[test]
fn a_running_machine_repairs_each_kind_of_file() {
    play(KINDS.into_iter().zip(HARMS.into_iter().cycle().skip(1)), false);
}

#[test]
#[ignore = "needs some minutes"]
fn a_machine_repairs_each_kind_of_file_after_each_kind_of_damage() {
    for (harm, restarts) in HARMS.into_iter().flat_map(|harm| [(harm, true), (harm, false)]) {
        play(KINDS.into_iter().map(|kind| (kind, harm)), restarts);
    }
}

/// A node may delete or replace a damaged file in its usual work, before it has read the file. Then
/// nothing needs a repair, and the test plays the row again. This is the limit of its tries.
const TRIES: usize = 3;

fn play(rows: impl Iterator<Item = (Kind, Harm)>, restarts: bool) {
    let mut cluster = Cluster::machines_with(small);
    let mut last = fill_volumes(&cluster, &LEARNERS);
    for (kind @ (_, _, part, _), harm) in rows {
        // A checkpoint has the start too, so nothing may miss that file.
        let is_needless = (part, harm) == ("start", Harm::Missing);
        let mut play_once = || {
            eprintln!("{kind:?}, {harm:?}, restart: {restarts}");
            cluster.deadline = Instant::now() + Duration::from_secs(55);
            last = append(&cluster, last, 15);
            let is_repaired = play_row(&mut cluster, kind, harm, restarts);
            assert_has_all(&cluster, &LEARNERS, last);
            is_repaired || is_needless
        };
        assert!((0..TRIES).any(|_| play_once()), "{kind:?}, {harm:?} was never repaired");
    }
    restart(&mut cluster, "learner2", |_| {});
    cluster.wait_serving();
    assert_eq!(cluster.node_caller("learner2").get("/keys/first").unwrap().json["value"], "1");
}

/// Damages one file, and waits until all files are sound. Returns whether that took a repair.
///
/// A running machine finds the damage in a scrub, which stands for its daily one.
fn play_row(cluster: &mut Cluster, kind: Kind, harm: Harm, restarts: bool) -> bool {
    let (node, folder, part, is_newest) = kind;
    let scrub = |cluster: &Cluster| done(cluster, &format!("scrub {node}"));
    write_behind_first_sector(cluster, node);
    let before = if restarts { 0 } else { metric(cluster, node, "files_repaired") };
    let damage = |cluster: &Cluster| {
        let all = files(cluster, node, folder, part);
        harm.to(if is_newest { all.last().unwrap() } else { &all[0] });
    };
    if restarts {
        restart(cluster, node, damage);
    } else {
        damage(cluster);
    }
    while_reading(cluster, || {
        if !restarts {
            scrub(cluster);
        }
        put(cluster, "meanwhile", "1");
        wait_sound(cluster, node, |report| {
            report["repaired"] != 0 || report["scrub"]["ended"] != 0
        });
    });
    let is_repaired = metric(cluster, node, "files_repaired") > before;
    cluster.wait_serving();
    let said = scrub(cluster);
    assert!(is_repaired || said.contains("no damage"), "the first check missed it: {said}");
    assert!(scrub(cluster).contains("no damage"));
    assert!(!cluster.data_dir().join(node).join("damaged").exists());
    is_repaired
}

/// Damage to the very last batch looks like a torn write, so another one must follow.
fn write_behind_first_sector(cluster: &Cluster, node: &str) {
    let newest = || files(cluster, node, "segments", ".seg").pop();
    cluster.poll("the newest segment has several batches", || {
        let before = newest();
        for _ in 0..3 {
            put(cluster, "filler", &"f".repeat(600));
            let slot = cluster.number("learner1", "delivered_slot");
            cluster.poll("the write is on disk", || {
                (cluster.number(node, "durable_slot") >= slot).then_some(())
            });
        }
        (newest() == before).then_some(())
    });
    done(cluster, &format!("scrub {node}"));
}

/// Reads the list through the damaged machine during `work`. A read may fail, but never lie.
fn while_reading(cluster: &Cluster, work: impl FnOnce()) {
    let (client, deadline, is_over) = (cluster.client(2), cluster.deadline, AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) && Instant::now() < deadline {
                if let Some(page) =
                    client.get("/read?from=1&limit=10000").ok().filter(|it| it.status != 503)
                {
                    let values =
                        page.json["values"].as_array().unwrap_or_else(|| panic!("{}", page.json));
                    assert!(
                        values.len() > 400
                            && (1..).zip(values).all(|(index, it)| *it == value_at(index))
                    );
                }
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        work();
        is_over.store(true, Ordering::Relaxed);
    });
}

impl Harm {
    fn to(self, path: &Path) {
        let length = fs::read(path).unwrap().len();
        match self {
            Self::FlippedBit => flip(path, (length / 2).min(300)),
            Self::ZeroedSector => overwrite(path, 0, &vec![0; length.min(512)]),
            Self::CutInHalf => File::options()
                .write(true)
                .open(path)
                .unwrap()
                .set_len(u64::try_from(length / 2).unwrap())
                .unwrap(),
            Self::Missing => fs::remove_file(path).unwrap(),
        }
    }
}

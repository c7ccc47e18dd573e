//! Damage that needs more than one node's own files to find or to repair.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::thread::sleep;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use serde_json::{Value, json};
use testkit::config::write_config;

use super::{
    LEARNERS, append, assert_has_all, done, files, fill_volumes, finding, flip, metric,
    move_to_volumes, overwrite, put, restart, restart_all, run, small, value_at, wait_repaired,
};
use crate::Cluster;
use crate::support::segment::like_batches;

/// The field of a checkpoint with the sum of the keys. Released programs do not write it.
const KEYS_SUM: u32 = 9;

/// A node looks at its segments once a second. It misses only those that it has seen.
const SEEN_AFTER: Duration = Duration::from_secs(2);

/// Three machines that check their files only on request, and where a read has failed.
fn without_scrubs() -> Cluster {
    Cluster::machines_with(|config| {
        small(config);
        config.journal.scrub_hours = Some(0);
    })
}

#[test]
fn a_value_that_looks_like_batches_is_no_damage() {
    for format in [7, 8] {
        let mut cluster = Cluster::machines_with(|config| {
            small(config);
            config.cluster.format_max = format;
        });
        put(&cluster, "first", "1");
        let body = json!({ "key": "YQ==", "value": STANDARD.encode(like_batches().repeat(50)) });
        cluster.poll("many files were released", || {
            cluster.client(1).post("/v3/kv/put", &body).unwrap();
            (cluster.number("acceptor1", "trimmed_slot")? > 60).then_some(())
        });
        restart_all(&mut cluster, |_| {});
        put(&cluster, "after", "1");
        assert_eq!(done(&cluster, "scrub").matches("no damage").count(), 6);
        assert_eq!(metric(&cluster, "acceptor1", "files_repaired"), 0);
    }
}

#[test]
fn a_read_that_meets_a_lost_write_never_skips_values() {
    let mut cluster = without_scrubs();
    cluster.wait_for_format();
    // A learner that lags gets so many slots at once that one batch fills a segment.
    let last = (0..110).fold(0, |last, _| {
        let last = append(&cluster, last, 1);
        let has_it = || (cluster.number("learner2", "delivered_index")? >= last).then_some(last);
        cluster.poll("learner2 keeps up", has_it)
    });
    restart(&mut cluster, "learner2", |cluster| {
        // A start reads only the first batch of an old segment.
        let is_second = |(at, it): &(usize, &[u8])| *at > 0 && *it == b"\xffPX\xfe";
        let second =
            |path| Some((fs::read(&path).ok()?.windows(4).enumerate().find(is_second)?.0, path));
        let (at, path) = files(cluster, "learner2", "segments", ".seg")
            .into_iter()
            .skip(1)
            .find_map(second)
            .unwrap();
        overwrite(&path, at, &[0; 512]);
    });
    cluster.wait_serving();
    // Just after its start, learner2 may be so slow that another learner answers.
    cluster.poll("a read has met the damage", || {
        let page = cluster.client(2).get("/read?from=1&limit=2000").ok();
        let page = page.filter(|it| it.status == 200)?.json;
        assert!(page["values"].as_array().unwrap().iter().cloned().eq((1..=last).map(value_at)));
        let files = cluster.node_caller("learner2").get("/scrub").ok()?.json;
        (files["damaged_count"].as_u64()? + files["repaired"].as_u64()? > 0).then_some(())
    });
    wait_repaired(&cluster, "learner2");
    assert_has_all(&cluster, &LEARNERS, last);
}

#[test]
fn a_scrub_finds_damage_that_nobody_has_read() {
    let cluster = without_scrubs();
    let last = fill_volumes(&cluster, &LEARNERS);
    flip(&files(&cluster, "learner3", "values", ".vol")[0], 50_000);
    assert_eq!(metric(&cluster, "learner3", "scrub_timestamp_seconds"), 0);

    let said = done(&cluster, "scrub");

    assert!(said.contains("00001; repaired") && said.matches("no damage").count() == 5, "{said}");
    assert_eq!(metric(&cluster, "learner3", "files_repaired"), 1);
    assert!(metric(&cluster, "learner3", "scrub_timestamp_seconds") > 0);
    assert!(finding(&cluster, "files_repaired").contains("learner3"));
    assert_has_all(&cluster, &LEARNERS, last);
    assert_eq!(run(&cluster, "scrub client1").0, 2);
}

#[test]
fn a_backup_that_meets_damage_comes_from_another_learner() {
    let mut cluster = without_scrubs();
    fill_volumes(&cluster, &LEARNERS);
    restart(&mut cluster, "learner1", |it| {
        flip(&files(it, "learner1", "values", ".vol")[1], 50_000);
    });
    cluster.wait_serving();
    assert!(done(&cluster, "backup file").contains("400 values, from index 1"));
    wait_repaired(&cluster, "learner1");
}

#[test]
fn three_learners_with_different_damaged_volumes_repair_each_other() {
    let mut cluster = Cluster::machines_with(small);
    let last = fill_volumes(&cluster, &LEARNERS);
    restart_all(&mut cluster, |cluster| {
        for (place, learner) in LEARNERS.into_iter().enumerate() {
            flip(&files(cluster, learner, "values", ".vol")[place], 50_000);
        }
    });
    for learner in LEARNERS {
        wait_repaired(&cluster, learner);
    }
    assert_has_all(&cluster, &LEARNERS, last);
}

#[test]
fn values_without_any_sound_copy_are_named_with_a_way_out() {
    let mut cluster = Cluster::machines_with(small);
    fill_volumes(&cluster, &LEARNERS);
    restart_all(&mut cluster, |cluster| {
        for learner in LEARNERS {
            flip(&files(cluster, learner, "values", ".vol")[0], 50_000);
        }
    });
    let found = finding(&cluster, "values_lost");
    assert!(
        found.contains("from index 41 to 80") && found.contains("retain_values: 320"),
        "{found}"
    );
    assert!(finding(&cluster, "files_damaged").contains("41 to 80"));
    assert_eq!(
        ["values_missing", "files_damaged"].map(|it| metric(&cluster, "learner1", it)),
        [40, 1]
    );
    let read = |from| cluster.client(1).get(&format!("/read?from={from}&limit=1")).unwrap().status;
    assert_eq!([40, 41, 80, 81].map(read), [200, 503, 503, 200]);
    put(&cluster, "after", "1");

    cluster.config.learner.retain_values = 320;
    write_config(&cluster.config, &cluster.config_file());
    wait_repaired(&cluster, "learner1");
    assert!(done(&cluster, "backup file").contains("320 values, from index 81"));
}

#[test]
fn events_keep_their_names_through_a_repair_and_retention() {
    let mut cluster = without_scrubs();
    cluster.wait_for_format();
    let name = |index: u64| format!("{}/{index}", index % 3);
    let event = |index| json!({ "append": { "key": name(index), "value": value_at(index) } });
    for first in (1..400).step_by(10) {
        let txn = json!({ "then": (first..first + 10).map(event).collect::<Value>() });
        assert_eq!(cluster.client(1).post("/txn", &txn).unwrap().status, 200);
    }
    move_to_volumes(&cluster, &LEARNERS);
    let assert_events = |cluster: &Cluster, query: &str, from: u64| {
        let page = cluster.node_caller("learner3").get(&format!("/events?prefix=1/{query}"));
        let page = page.unwrap().json;
        let read = page["events"].as_array().unwrap().iter();
        let by_hand = (from..=400).filter(|it| it % 3 == 1);
        let by_hand = by_hand.map(|it| json!([it, name(it), value_at(it)]));
        assert!(read.map(|it| json!([it["index"], it["key"], it["value"]])).eq(by_hand), "{page}");
    };
    flip(&files(&cluster, "learner3", "values", ".vol")[0], 50_000);
    assert!(done(&cluster, "scrub").contains("repaired"));
    assert_events(&cluster, "&from=1", 1);

    cluster.config.learner.retain_values = 100;
    write_config(&cluster.config, &cluster.config_file());
    let oldest = || cluster.number("learner3", "oldest_index").filter(|it| *it > 200);
    let oldest = cluster.poll("old values are deleted", oldest);
    let gone = cluster.node_caller("learner3").get("/events?prefix=1/&from=1").unwrap();
    assert_eq!((gone.status, &gone.json["oldest_index"]), (410, &json!(oldest)));
    assert_events(&cluster, "&from=oldest", oldest);
}

#[test]
fn a_stopped_learner_with_the_last_copy_is_removed_only_by_force() {
    let mut cluster = Cluster::ten_with(|config| {
        small(config);
        config.api.admin_calls = true;
    });
    fill_volumes(&cluster, &LEARNERS[..2]);
    cluster.kill9("learner2");
    restart(&mut cluster, "learner1", |cluster| {
        flip(&files(cluster, "learner1", "values", ".vol")[0], 50_000);
    });
    finding(&cluster, "values_lost");
    let (code, said) = run(&cluster, "members remove learner2");
    assert!(code != 0 && said.contains("may have the last copy"), "{said}");
    let left = done(&cluster, "members remove learner2 --force");
    assert!(left.contains("learners that count: learner1\n"), "{left}");
}

#[test]
fn one_flipped_bit_on_the_only_other_learner_does_not_block_a_new_one() {
    let mut cluster = Cluster::ten_with(|config| {
        small(config);
        config.journal.scrub_hours = Some(0);
    });
    let last = fill_volumes(&cluster, &LEARNERS[..2]);
    for (folder, part, place) in [("snapshots", "-", 0), ("segments", ".seg", 1)] {
        let mut meets_damage = || {
            for _ in 0..40 {
                put(&cluster, "churn", &"c".repeat(30_000));
            }
            cluster.kill9("learner2");
            cluster.wipe("learner2");
            // After a restart, it has no slots in memory.
            restart(&mut cluster, "learner1", |_| {});
            cluster.wait_healthy("learner1");
            let path = files(&cluster, "learner1", folder, part).remove(place);
            flip(&path, 1000);
            cluster.start_node("learner2");
            cluster.wait_healthy("learner2");
            assert_has_all(&cluster, &LEARNERS[..2], last);
            // The current state comes from memory, and needs neither file.
            run(&cluster, "scrub");
            // A checkpoint that was due can delete the file before anybody has read it.
            path.exists() || metric(&cluster, "learner1", "files_repaired") > 0
        };
        assert!((0..3).any(|_| meets_damage()), "the damage in {folder} was never read");
        wait_repaired(&cluster, "learner1");
    }
}

#[test]
fn the_only_learner_starts_with_a_damaged_checkpoint() {
    let mut cluster = Cluster::ten_with(small);
    let last = fill_volumes(&cluster, &LEARNERS[..1]);
    cluster.kill9("learner2");
    let path = cluster.data_dir().join("learner1/checkpoint");
    cluster.poll("the checkpoint is a file of its own", || {
        (fs::metadata(&path).ok()?.nlink() == 1).then_some(())
    });
    restart(&mut cluster, "learner1", |_| flip(&path, 100));
    wait_repaired(&cluster, "learner1");
    assert_has_all(&cluster, &LEARNERS[..1], last);
}

#[test]
fn an_acceptor_notices_that_its_last_batches_are_lost() {
    let mut cluster = Cluster::machines_with(small);
    append(&cluster, 0, 3);
    cluster.wait_for_spares();
    let path = files(&cluster, "acceptor2", "segments", ".seg").remove(0);
    cluster.poll("the end is noted", || {
        let name = files(&cluster, "acceptor2", "", "newest-segment").pop()?;
        (name.to_str()?.rsplit('-').next()?.parse::<u64>().ok()? > 30_000).then_some(())
    });
    // No node remembers its votes.
    restart_all(&mut cluster, |_| overwrite(&path, 20_000, &vec![0; 40_000]));
    wait_repaired(&cluster, "acceptor2");
}

#[test]
fn a_volume_that_is_foreign_or_ends_between_batches_gives_no_answer() {
    let mut cluster = without_scrubs();
    let last = fill_volumes(&cluster, &LEARNERS);
    restart_all(&mut cluster, |_| {});
    let [first, second, third] = LEARNERS.map(|it| files(&cluster, it, "values", ".vol").remove(1));
    fs::copy(first, second).unwrap();
    let bytes = fs::read(&third).unwrap();
    fs::write(third, &bytes[..bytes.windows(4).rposition(|it| it == b"\xffPX\xfe").unwrap()])
        .unwrap();
    let path = format!("/deliveries/{}?limit=1000", cluster.node("client1").id);
    for learner in &LEARNERS[1..] {
        let is_repaired = || metric(&cluster, learner, "files_repaired") > 0;
        assert!(cluster.node_caller(learner).get(&path).unwrap().status == 503 || is_repaired());
        wait_repaired(&cluster, learner);
    }
    assert_has_all(&cluster, &LEARNERS, last);
}

#[test]
fn running_nodes_replace_a_lost_folder_of_segments() {
    let cluster = without_scrubs();
    let last = fill_volumes(&cluster, &LEARNERS);
    sleep(SEEN_AFTER);
    for node in ["acceptor2", "learner2"] {
        fs::rename(
            cluster.data_dir().join(node).join("segments"),
            cluster.data_dir().join(format!("lost-{node}")),
        )
        .unwrap();
        // It may repair an older segment before it finds that the newest one is gone too.
        cluster.poll("a new segment", || files(&cluster, node, "segments", ".seg").pop());
        wait_repaired(&cluster, node);
    }
    assert_has_all(&cluster, &LEARNERS, append(&cluster, last, 1));
}

#[test]
fn idle_nodes_replace_the_segment_that_was_deleted_under_them() {
    let cluster = without_scrubs();
    let last = fill_volumes(&cluster, &LEARNERS);
    cluster.poll("all is well", || run(&cluster, "why").1.contains("All is well").then_some(()));
    for node in ["acceptor2", "learner2"] {
        sleep(SEEN_AFTER);
        fs::remove_file(files(&cluster, node, "segments", ".seg").pop().unwrap()).unwrap();
        wait_repaired(&cluster, node);
    }
    assert_has_all(&cluster, &LEARNERS, append(&cluster, last, 1));
}

#[test]
fn an_idle_node_notices_that_its_directory_is_gone() {
    let mut cluster = without_scrubs();
    let last = fill_volumes(&cluster, &LEARNERS);
    cluster.poll("all is well", || run(&cluster, "why").1.contains("All is well").then_some(()));
    sleep(SEEN_AFTER);
    // The loss ends this process, which must not fail the wait.
    let process = cluster.process_of("acceptor2");
    let _ending = cluster.running.remove(&process).unwrap();
    fs::rename(cluster.data_dir().join("acceptor2"), cluster.data_dir().join("lost")).unwrap();
    cluster.poll("`why` notices", || (run(&cluster, "why").0 != 0).then_some(()));
    assert_has_all(&cluster, &["learner1", "learner3"], append(&cluster, last, 1));
}

#[test]
fn a_segment_without_its_first_sector_still_has_the_last_copy_of_later_values() {
    let mut cluster = Cluster::machines_with(small);
    cluster.wait_for_format();
    let last = append(&cluster, 0, 60);
    cluster.poll("all have a checkpoint", || {
        LEARNERS.iter().all(|it| !files(&cluster, it, "", "checkpoint").is_empty()).then_some(())
    });
    restart_all(&mut cluster, |cluster| {
        let [first, others @ ..] =
            LEARNERS.map(|it| files(cluster, it, "segments", ".seg").remove(0));
        overwrite(&first, 0, &[0; 64]);
        for path in others {
            flip(&path, 70_000);
        }
    });
    for learner in LEARNERS {
        wait_repaired(&cluster, learner);
    }
    assert_has_all(&cluster, &LEARNERS, last);
}

#[test]
fn a_learner_with_a_wrong_value_never_stops_the_two_that_agree() {
    for has_sum in [true, false] {
        let mut cluster = Cluster::machines_with(small);
        cluster.wait_for_format();
        put(&cluster, "balance", "amount=1000");
        let path = cluster.data_dir().join("learner3/checkpoint");
        while !path.exists() {
            put(&cluster, "other", "1");
        }
        restart(&mut cluster, "learner3", |_| {
            fs::write(&path, falsified(&fs::read(&path).unwrap(), has_sum)).unwrap();
        });
        if has_sum {
            wait_repaired(&cluster, "learner3");
        } else {
            assert!(finding(&cluster, "learner_outvoted").contains("learner3/outvoted-1"));
            assert!(cluster.data_dir().join("learner3/outvoted-1/checkpoint").exists());
        }
        cluster.wait_serving();
        for learner in LEARNERS {
            assert_eq!(
                cluster.node_caller(learner).get("/keys/balance").unwrap().json["value"],
                "amount=1000"
            );
        }
        assert!(!cluster.log(&cluster.process_of("learner1")).contains("differs"));
    }
}

#[test]
fn recover_reads_the_journals_that_acceptors_have_set_aside() {
    let mut cluster = Cluster::machines_with(small);
    cluster.wait_for_format();
    append(&cluster, 0, 5);
    cluster.wait_for_spares();
    let processes: Vec<String> = cluster.running.keys().cloned().collect();
    cluster.kill9_all();
    for (acceptor, offset) in [("acceptor1", 15_000), ("acceptor2", 25_000), ("acceptor3", 35_000)]
    {
        flip(&files(&cluster, acceptor, "segments", ".seg")[0], offset);
    }
    for process in &processes {
        cluster.start_node(process);
    }
    assert!(finding(&cluster, "acceptors_lost").contains("paxosd recover"));
    cluster.kill9_all();
    cluster.wipe("learner1");

    cluster.config.cluster.name = "recovered".to_owned();
    write_config(&cluster.config, &cluster.config_file());
    done(&cluster, "recover acceptor1 acceptor2 acceptor3 --name learner1 --yes");

    for node in ["acceptor1", "acceptor2", "acceptor3", "learner2", "learner3"] {
        cluster.wipe(node);
    }
    cluster.start_processes(&processes);
    assert_has_all(&cluster, &LEARNERS, 50);
}

/// A checkpoint with another balance and a matching checksum, as bad memory would write it.
fn falsified(checkpoint: &[u8], keeps_sum: bool) -> Vec<u8> {
    let (mut rest, mut state) = (&checkpoint[12..], Vec::new());
    while !rest.is_empty() {
        let before = rest;
        let (number, kind) = decode_key(&mut rest).unwrap();
        skip_field(kind, number, &mut rest, DecodeContext::default()).unwrap();
        if keeps_sum || number != KEYS_SUM {
            state.extend(&before[..before.len() - rest.len()]);
        }
    }
    let at = state.windows(11).position(|it| it == b"amount=1000").unwrap();
    state[at + 7] = b'9';
    [&checkpoint[..8], &crc32c::crc32c(&state).to_le_bytes(), &state].concat()
}

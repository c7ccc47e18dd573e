//! A binary that meets data of a newer format says so, and leaves the data as it is. The tests make
//! such data by raising the version in real files, and correcting their checksums.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use paxosd::storage::{Backup, Contents};
use paxosd::types::FormatVersion;

use crate::Cluster;
use crate::disks::{done, finding, run};

const NEWEST: u32 = FormatVersion::NEWEST.get();

#[test]
fn a_node_refuses_a_directory_of_a_newer_format_and_changes_nothing() {
    let mut cluster = Cluster::ten_with(|config| config.learner.checkpoint_slots = 2);
    cluster.wait_for_format();
    let checkpoint = cluster.data_dir().join("learner1/checkpoint");
    cluster.poll("the checkpoint and the acceptor have the newest format", || {
        done(&cluster, "keys put key value");
        let has_format = cluster.health("acceptor3")?.1["format_version"] == NEWEST;
        with_newer_checkpoint(fs::read(&checkpoint).ok()?).filter(|_| has_format)
    });
    for name in ["acceptor3", "learner1", "learner2"] {
        cluster.terminate(name);
    }
    fs::write(&checkpoint, with_newer_checkpoint(fs::read(&checkpoint).unwrap()).unwrap()).unwrap();
    raise_format_record(&cluster.data_dir().join("acceptor3"));
    raise_format_record(&cluster.data_dir().join("learner2"));

    for name in ["acceptor3", "learner1", "learner2"] {
        let directory = cluster.data_dir().join(name);
        let before = data_files(&directory);
        cluster.start_node(name);
        if name == "acceptor3" {
            let advice = finding(&cluster, "acceptor_not_voting");
            assert!(advice.contains("Keep its directory"), "{advice}");
            cluster.terminate(name);
        } else {
            assert!(!cluster.wait_ended(name).success());
        }
        assert_says_newer(&cluster.log(name));
        assert!(data_files(&directory) == before, "the files of {name} have changed");
    }
}

#[test]
fn a_machine_refuses_a_newer_table_and_a_command_refuses_a_newer_backup() {
    let mut cluster = Cluster::machines_with(|_| {});
    let file = cluster.data_dir().join("newer.backup");
    done(&cluster, &format!("backup {}", file.display()));
    let contents = Backup::open(File::open(&file).unwrap()).unwrap().contents().clone();
    let parts = fs::read(&file).unwrap().split_off(contents.to_bytes().len());
    let head = Contents { format: FormatVersion::new(NEWEST + 1), ..contents }.to_bytes();
    fs::write(&file, [head, parts].concat()).unwrap();
    let (code, text) = run(&cluster, &format!("backup --check {}", file.display()));
    assert_eq!(code, 1, "{text}");
    assert_says_newer(&text);
    assert!(!text.contains("another backup"), "{text}");

    let process = cluster.process_of("learner1");
    cluster.terminate(&process);
    let table = cluster.data_dir().join("machine1.roster");
    let json = "{\"machines\":[]}\n";
    let text = format!("{:08x}\n{json}", crc32c::crc32c(json.as_bytes()));
    fs::write(&table, &text).unwrap();
    cluster.start_node(&process);
    assert!(!cluster.wait_ended(&process).success());
    assert_says_newer(&cluster.log(&process));
    assert_eq!(fs::read_to_string(table).unwrap(), text);
}

fn assert_says_newer(text: &str) {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("a newer version of paxosd wrote it"), "{text}");
    assert!(!text.contains("damaged"), "{text}");
}

/// Raises the version at the end of the checkpoint's summary, which is its second field. Returns
/// `None` unless the checkpoint has the newest version.
fn with_newer_checkpoint(mut file: Vec<u8>) -> Option<Vec<u8>> {
    const HEADER_BYTES: usize = 12;
    // Skip the first field, and the tag of the second.
    let mut rest = &file[HEADER_BYTES + 3..];
    let summary_bytes = prost::decode_length_delimiter(&mut rest).unwrap();
    let summary_end = file.len() - rest.len() + summary_bytes;
    let version = file[..summary_end].last_chunk_mut().filter(|it| **it == NEWEST.to_le_bytes())?;
    *version = (NEWEST + 1).to_le_bytes();
    let checksum = crc32c::crc32c(&file[HEADER_BYTES..]);
    file[8..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Some(file)
}

/// Raises the version in the record with which the journal in `directory` began the newest format.
fn raise_format_record(directory: &Path) {
    const HEADER_BYTES: usize = 40;
    let record = [&[6, 0, 0, 0, 8, 1][..], &NEWEST.to_le_bytes()].concat();
    let find_record = |(path, file): (PathBuf, Vec<u8>)| {
        let at = file.windows(record.len()).position(|bytes| bytes == record)?;
        Some((path, file, at))
    };
    let segments = data_files(&directory.join("segments"));
    let (path, mut file, at) = segments.into_iter().find_map(find_record).unwrap();
    file[at + 6..at + 10].copy_from_slice(&(NEWEST + 1).to_le_bytes());
    let frame = file[..at].windows(4).rposition(|bytes| bytes == b"\xffPX\xfe").unwrap();
    let frame = &mut file[frame..];
    let payload_bytes = u32::from_le_bytes(frame[8..12].try_into().unwrap());
    let checksum =
        crc32c::crc32c(&frame[8..HEADER_BYTES + usize::try_from(payload_bytes).unwrap()]);
    frame[4..8].copy_from_slice(&checksum.to_le_bytes());
    fs::write(path, file).unwrap();
}

/// Returns the files below `directory`, without the lock and the empty files that a node prepares.
fn data_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(data_files(&path));
        } else if !path.ends_with("lock") {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files.retain(|_, bytes| bytes.iter().take(64).any(|byte| *byte != 0));
    files
}

//! A disk that fails and works again: what a node finds after a sync that failed.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use paxosd::paxos::codec::record::{Record, Summary};
use paxosd::paxos::journal::Journal;
use paxosd::storage::{Directory, Identity, Segments};
use paxosd::types::{FormatVersion, Index, NodeId, Role, Slot, StorageId};

/// A file system in a file, which lies in memory that can be filled up. Unmounted when dropped.
struct Disk {
    temp: tempfile::TempDir,
    /// Where the kernel keeps the length of the longest request, and what it was.
    longest: Option<(PathBuf, String)>,
}

impl Disk {
    /// `None` where this process may not mount.
    fn mount() -> Option<Self> {
        let mut disk = Self { temp: tempfile::tempdir().unwrap(), longest: None };
        let (memory, image, root) = (disk.memory(), disk.image(), disk.root());
        for dir in [&memory, &root] {
            fs::create_dir(dir).unwrap();
        }
        run("mount", &["-t", "tmpfs", "-o", "size=16m", "tmpfs"], &[&memory])?;
        File::create(&image).unwrap().set_len(8 << 20).unwrap();
        // Without a journal, which would fail before the segments do.
        run("mkfs.ext4", &["-q", "-F", "-O", "^has_journal", "-b", "4096"], &[&image])?;
        run("mount", &["-o", "loop,noatime"], &[&image, &root])?;
        // The kernel takes a request of which the first block alone was written for done.
        let device = run("findmnt", &["-no", "SOURCE"], &[&root])?;
        let device = device.trim().strip_prefix("/dev/")?;
        let longest = PathBuf::from(format!("/sys/block/{device}/queue/max_sectors_kb"));
        let former = fs::read_to_string(&longest).ok()?;
        fs::write(&longest, "4").ok()?;
        disk.longest = Some((longest, former));
        Some(disk)
    }

    fn memory(&self) -> PathBuf {
        self.temp.path().join("memory")
    }

    fn image(&self) -> PathBuf {
        self.memory().join("image")
    }

    fn root(&self) -> PathBuf {
        self.temp.path().join("disk")
    }

    /// From now on there is no space for a block that holds nothing but zeros as yet.
    fn fail(&self) {
        run("sync", &["-f"], &[&self.root()]).unwrap();
        run("fallocate", &["--dig-holes"], &[&self.image()]).unwrap();
        let mut rest = File::create(self.memory().join("rest")).unwrap();
        while rest.write_all(&[1; 4096]).is_ok() {}
    }

    fn recover(&self) {
        fs::remove_file(self.memory().join("rest")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Some((longest, former)) = &self.longest {
            fs::write(longest, former).ok();
        }
        for dir in [self.root(), self.memory()] {
            run("umount", &["-l"], &[&dir]);
        }
    }
}

/// What `program` prints; `None` where it fails.
fn run(program: &str, args: &[&str], paths: &[&Path]) -> Option<String> {
    let output = Command::new(program).args(args).args(paths).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

#[test]
#[ignore = "needs root, mkfs.ext4 and a loop device"]
fn what_a_failed_sync_left_in_the_cache_is_not_taken_for_durable() {
    for role in [Role::Learner, Role::Acceptor] {
        let disk = Disk::mount().expect("root mounts a file system on a loop device");
        let home = disk.root().join(role.as_str());
        let (journal, _) = Journal::open(open(&home, role), None, |_, _| Ok(())).unwrap();
        // All that is written in advance is there once the journal is dropped.
        drop(journal.append(&[trim(1)], summary).unwrap());
        let (journal, _) = Journal::open(open(&home, role), None, |_, _| Ok(())).unwrap();
        disk.fail();
        // Longer than a block, so that it needs one that was not written before.
        let lost: Vec<Record> = (2..1000).map(trim).collect();
        assert!(journal.append(&lost, summary).is_err(), "the disk is full");
        disk.recover();
        let mut found = Vec::new();
        let visit = |_, record| {
            found.push(record);
            Ok(())
        };
        Journal::open(open(&home, role), None, visit).unwrap();
        assert_eq!(found, [Record::Summary(summary()), trim(1)], "{role}");
    }
}

fn open(home: &Path, role: Role) -> Segments {
    let identity = Identity { cluster: "demo".to_owned(), node: NodeId::new(4).unwrap(), role };
    Directory::open(home, &identity).unwrap().segments(256 << 10).unwrap()
}

fn trim(slot: u64) -> Record {
    Record::Trim { slot: Slot::new(slot) }
}

fn summary() -> Summary {
    let storage = StorageId(uuid::Uuid::from_u128(5));
    Summary::Learner {
        storage,
        epoch: None,
        slot: Slot::ZERO,
        index: Index::ZERO,
        format: FormatVersion::FIRST,
    }
}

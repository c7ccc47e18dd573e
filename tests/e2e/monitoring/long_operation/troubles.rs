//! Mishaps that destroy no synced byte: a wrong file, a disk that takes no writes, a power cut.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::Year;
use super::layout::without;
use crate::disks::LoopDisk;

/// `why` must warn of a disk within this time.
const WARNS_WITHIN: Duration = Duration::from_secs(30);

/// Longer than the proposers need to apply a file.
const EDIT_TIME: Duration = Duration::from_secs(6);

impl Year {
    /// One proposer gets a file with only one node of each role.
    pub(super) fn give_wrong_file(&mut self) {
        let kinds = ["proposer", "acceptor", "learner"].map(|role| self.layout_kind(role));
        let name = self.any_listed(kinds[0]);
        let mut file = self.hosts.desk.file();
        for kind in kinds {
            let kept = if name.starts_with(kind) { name.clone() } else { self.any_listed(kind) };
            for other in self.listed(kind).iter().filter(|it| **it != kept) {
                file = without(&file, Some(other));
            }
        }
        self.tell(&format!("{name} gets a wrong file"));
        let epoch = || self.hosts.desk.ok("members").lines().last().map(str::to_owned);
        let (before, dir) = (epoch(), tempfile::tempdir().unwrap());
        fs::write(dir.path().join("cluster.yaml"), file).unwrap();
        self.hosts.install(&name, &dir.path().join("cluster.yaml"));
        sleep(EDIT_TIME);
        assert_eq!(epoch(), before, "a wrong file changes the members");
    }

    pub(super) fn hang_disk(&mut self, name: String) {
        self.on_own_disk(&[name], |year, disk, names| {
            disk.set_frozen(true);
            year.assert_warns_of(&names[0]);
            disk.set_frozen(false);
        });
    }

    pub(super) fn make_disk_read_only(&mut self, name: String) {
        self.on_own_disk(&[name], |year, disk, names| {
            disk.make_read_only();
            year.assert_warns_of(&names[0]);
            year.restart_after(names, Signal::KILL, |_| disk.remount());
        });
    }

    /// All hosts lose their power at the same moment, while the program writes.
    pub(super) fn cut_power(&mut self) {
        self.on_own_disk(&self.listed(""), |year, disk, names| {
            disk.cut_power();
            year.restart_after(names, Signal::KILL, |_| disk.remount());
        });
    }

    /// Keeps the data of some hosts on one file system, while `trouble` strikes and is cured.
    fn on_own_disk(&mut self, names: &[String], trouble: fn(&mut Self, &mut LoopDisk, &[String])) {
        let mut disk = LoopDisk::mount(&self.hosts.desk.path("disk"), "ext4", 2048);
        let place = |name: &String| (self.hosts.dir(name).join("data"), disk.path.join(name));
        let places: Vec<_> = names.iter().map(place).filter(|(data, _)| data.exists()).collect();
        self.restart_after(names, Signal::TERM, |_| {
            for (data, on_disk) in &places {
                move_folder(data, on_disk);
                symlink(on_disk, data).unwrap();
            }
            disk.remount();
        });
        self.mend();
        trouble(self, &mut disk, names);
        self.mend();
        self.restart_after(names, Signal::TERM, |_| {
            for (data, on_disk) in &places {
                fs::remove_file(data).unwrap();
                move_folder(on_disk, data);
            }
        });
    }

    fn assert_warns_of(&self, host: &str) {
        let began = Instant::now();
        loop {
            let findings = self.findings().unwrap_or_default();
            let is_there = |node: &String| self.hosts.of_node(node) == host;
            if let Some(finding) = findings.iter().find(|it| it.nodes.iter().any(is_there)) {
                return self.tell(&format!("{}: {}", finding.kind, finding.text));
            }
            assert!(began.elapsed() < WARNS_WITHIN, "no warning of {host}: {findings:#?}");
            sleep(Duration::from_millis(500));
        }
    }
}

fn move_folder(from: &Path, to: &Path) {
    assert!(Command::new("mv").arg(from).arg(to).status().unwrap().success());
}

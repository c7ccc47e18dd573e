//! What happens to a cluster in a year: the chores of the manual, and mishaps.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rustix::process::Signal;

use super::layout::{Layout, peer_port, without};
use super::{PATIENCE, Year};
use crate::backups::archive::tools::Running;

/// The cluster grows to at most so many hosts of one kind.
const HOSTS_MAX: usize = 5;

/// By then the nodes have noticed that a link is silent.
const LINK_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy)]
pub(super) enum BackgroundJob {
    Add,
    Replace,
    Remove,
    Move,
    ReuseAddress,
    Restart,
    EditAndRestart,
    Renew,
    NewCa,
    Restore,
    Damage,
    Wipe,
    BlockPort,
    DeliverLate,
    DeliverToSome,
    RemoveHalf,
    WrongFile,
    HungDisk,
    ReadOnlyDisk,
    PowerCut,
}

impl BackgroundJob {
    pub(super) const ALL: [Self; 20] = [
        Self::Add,
        Self::Replace,
        Self::Remove,
        Self::Move,
        Self::ReuseAddress,
        Self::Restart,
        Self::EditAndRestart,
        Self::Renew,
        Self::NewCa,
        Self::Restore,
        Self::Damage,
        Self::Wipe,
        Self::BlockPort,
        Self::DeliverLate,
        Self::DeliverToSome,
        Self::RemoveHalf,
        Self::WrongFile,
        Self::HungDisk,
        Self::ReadOnlyDisk,
        Self::PowerCut,
    ];
}

impl Year {
    pub(super) fn do_chore(&mut self, chore: BackgroundJob) {
        let kind = self.any_member_kind();
        let member = self.any_listed(kind);
        match chore {
            BackgroundJob::Add => {
                self.grow(kind);
                self.deliver_to_all();
            }
            BackgroundJob::Replace => self.replace_running(kind, &member),
            BackgroundJob::Remove => self.remove(kind),
            BackgroundJob::Move => self.relocate(),
            BackgroundJob::ReuseAddress => self.reuse_address(kind, &member),
            BackgroundJob::Restart => {
                let (name, signal) = (self.any_listed(""), self.any_signal());
                self.restart(&[name], signal);
            }
            BackgroundJob::EditAndRestart => {
                self.grow(kind);
                let (all, signal) = (self.listed(""), self.any_signal());
                self.restart_after(&all, signal, |year| _ = year.deliver_to_all());
            }
            BackgroundJob::Renew => drop(self.layout.certify(&mut self.hosts, "").unwrap()),
            BackgroundJob::NewCa => self.replace_ca(),
            BackgroundJob::Restore => self.back_up_and_restore(),
            BackgroundJob::Damage => self.damage(&member),
            BackgroundJob::Wipe => {
                self.hosts.wipe(&member);
                self.hosts.start(&member);
            }
            BackgroundJob::BlockPort => self.block_port(),
            BackgroundJob::DeliverLate => {
                self.grow(kind);
                for name in self.listed("") {
                    sleep(Duration::from_millis(self.rng.random_range(0..1500)));
                    self.hosts.deliver(&name);
                }
            }
            BackgroundJob::DeliverToSome => {
                let new = self.grow(kind);
                let others = self.listed("").into_iter().filter(|name| *name != new);
                let count = self.rng.random_range(0..self.listed("").len() - 1);
                for name in others.sample(&mut self.rng, count) {
                    self.tell(&format!("{name} gets the file"));
                    self.hosts.deliver(&name);
                }
            }
            BackgroundJob::WrongFile => self.give_wrong_file(),
            BackgroundJob::HungDisk => self.hang_disk(member),
            BackgroundJob::ReadOnlyDisk => self.make_disk_read_only(member),
            BackgroundJob::PowerCut => self.cut_power(),
            BackgroundJob::RemoveHalf => {
                let role = *["acceptor", "learner"].choose(&mut self.rng).unwrap();
                self.command(&format!("members remove {}", member.replace("machine", role)));
            }
        }
    }

    /// Gives the file to all hosts that it lists. Returns whether one had another file.
    pub(super) fn deliver_to_all(&self) -> bool {
        self.listed("").iter().filter(|name| self.hosts.deliver(name)).count() > 0
    }

    pub(super) fn new_address(&mut self) -> String {
        let address = format!("127.0.0.{}", 11 + self.used.len());
        self.used.insert(address.clone());
        address
    }

    pub(super) fn restart(&mut self, names: &[String], signal: Signal) {
        self.restart_after(names, signal, |_| {});
    }

    pub(super) fn restart_after(
        &mut self,
        names: &[String],
        signal: Signal,
        meanwhile: impl FnOnce(&Self),
    ) {
        self.tell(&format!("{} restart after {signal:?}", names.join(", ")));
        for name in names {
            self.hosts.stop(name, signal);
        }
        meanwhile(self);
        for name in names {
            self.hosts.start(name);
        }
    }

    /// Starts one more host, or replaces one if there are enough. The others lack the new file.
    fn grow(&mut self, kind: &str) -> String {
        let old = (self.listed(kind).len() >= HOSTS_MAX).then(|| self.any_listed(kind));
        if let Some(old) = &old {
            self.hosts.destroy(old);
        }
        let address = self.new_address();
        self.start_new((kind, &address), old.as_deref())
    }

    fn start_new(&mut self, place: (&str, &str), old: Option<&str>) -> String {
        let name = self.layout.prepare(&mut self.hosts, place, old);
        self.tell(&format!("{name} starts at {}, in place of {old:?}", place.1));
        self.hosts.start(&name);
        name
    }

    fn replace_running(&mut self, kind: &str, old: &str) {
        let address = self.new_address();
        self.start_new((kind, &address), Some(old));
        self.deliver_to_all();
        self.mend();
        self.hosts.destroy(old);
    }

    /// A host is lost. Its successor gets its address, or that of any former host.
    fn reuse_address(&mut self, kind: &str, old: &str) {
        self.hosts.destroy(old);
        let is_free = |address: &&String| self.hosts.addresses().all(|it| it != *address);
        let address = self.used.iter().filter(is_free).choose(&mut self.rng).unwrap().clone();
        self.start_new((kind, &address), Some(old));
        self.deliver_to_all();
    }

    fn remove(&mut self, kind: &str) {
        if self.listed(kind).len() <= 3 {
            self.grow(kind);
            self.deliver_to_all();
            self.mend();
        }
        let name = self.any_listed(kind);
        self.command(&format!("members remove {name}"));
        self.hosts.stop(&name, Signal::TERM);
        self.hosts.desk.set_file(&without(&self.hosts.desk.file(), Some(&name)));
        self.deliver_to_all();
        self.hosts.destroy(&name);
    }

    /// Moves a host with its data to another address.
    fn relocate(&mut self) {
        let (name, new) = (self.any_listed(""), self.new_address());
        self.tell(&format!("{name} moves to {new}"));
        let desk = self.hosts.desk.clone();
        let old = &desk.listed()[&name];
        desk.set_file(&desk.file().replace(&format!("\"{old}\""), &format!("\"{new}\"")));
        self.deliver_to_all();
        self.hosts.place(&name);
        self.layout.certify(&mut self.hosts, &format!(" --node {name}")).unwrap();
        self.hosts.start(&name);
    }

    fn replace_ca(&mut self) {
        let began = Instant::now();
        loop {
            match self.layout.certify(&mut self.hosts, " --new-ca") {
                Ok(printed) if printed.contains("The CA is replaced") => return,
                last => assert!(began.elapsed() < PATIENCE, "the CA is not replaced: {last:?}"),
            }
            sleep(Duration::from_millis(500));
        }
    }

    fn back_up_and_restore(&mut self) {
        let learner = self.any_listed(self.layout_kind("learner"));
        let (all, desk) = (self.listed(""), self.hosts.desk.clone());
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("saved");
        // Machines come back from an archive, and ten nodes from a single backup.
        let archiver = (self.layout == Layout::Machines).then(|| {
            let run = format!("archive run {} --no-encryption", file.display());
            Running::archiver(desk.paxosd("token", &run))
        });
        sleep(Duration::from_secs(1));
        // Writes after the backup would be lost, as the manual says.
        let _paused = self.writer.pause();
        match archiver {
            Some(archiver) => archiver.stop(),
            None => drop(desk.ok(&format!("backup {}", file.display()))),
        }
        for name in &all {
            self.hosts.wipe(name);
        }
        self.deliver_to_all();
        let name = learner.replace("machine", "learner");
        // Nothing is lost, and the checks of the list expect no gap.
        let restore = format!("restore {} --name {name} --keep-indices", file.display());
        self.hosts.run_on(&learner, &restore).unwrap();
        for name in &all {
            self.hosts.start(name);
        }
    }

    /// Flips a bit in any file of a host. The next start or the daily check finds it.
    fn damage(&mut self, name: &str) {
        self.hosts.stop(name, Signal::KILL);
        let files = files_in(&self.hosts.dir(name).join("data"));
        let has_content = |path: &&PathBuf| fs::read(path).unwrap().iter().any(|it| *it != 0);
        let path = files.iter().filter(has_content).choose(&mut self.rng).unwrap();
        let bytes = fs::read(path).unwrap();
        let at = (0..bytes.len()).filter(|at| bytes[*at] != 0).choose(&mut self.rng).unwrap();
        self.tell(&format!("a bit flips at byte {at} of {}", path.display()));
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[at] ^ 1], at.try_into().unwrap()).unwrap();
        self.hosts.start(name);
    }

    fn block_port(&mut self) {
        let name = self.any_listed("");
        let other = if self.layout == Layout::Machines { 6001 } else { 8000 };
        let port = if self.rng.random_bool(0.7) { peer_port(&name) } else { other };
        self.tell(&format!("port {port} of {name} is blocked"));
        self.hosts.set_blocked(&name, Some(port));
        sleep(LINK_TIMEOUT);
    }

    fn command(&self, line: &str) {
        self.tell(&format!("paxosd {line}"));
        self.hosts.desk.ok(line);
    }

    pub(super) fn layout_kind(&self, role: &'static str) -> &'static str {
        if self.layout == Layout::Machines { "machine" } else { role }
    }

    /// How the names of some hosts with data begin.
    fn any_member_kind(&mut self) -> &'static str {
        let role = *["acceptor", "learner"].choose(&mut self.rng).unwrap();
        self.layout_kind(role)
    }

    fn any_signal(&mut self) -> Signal {
        *[Signal::TERM, Signal::KILL].choose(&mut self.rng).unwrap()
    }
}

/// All files below `dir`, in order.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().flat_map(|it| if it.is_dir() { files_in(&it) } else { vec![it] }).collect()
}

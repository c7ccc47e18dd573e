//! What an operator does with the members of an etcd cluster before and during a takeover.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::procfs;

use super::client::{Client, PASSWORD, number};
use crate::backups::backup_files::done;
use crate::machines::etcd_flags::{CERTIFY, shell};
use crate::machines::group::Group;
use crate::machines::member::Member;
use crate::machines::site::{Site, text};
use crate::security::permissions::base64;

/// Flags that make etcd elect a leader, check a password and change its members without delay.
pub(super) const QUICK_FLAGS: &str =
    "--heartbeat-interval 50 --election-timeout 500 --bcrypt-cost 4 --strict-reconfig-check=false";

/// With this flag, etcd keeps puts out of its database for the duration of a test. After SIGKILL,
/// those puts are only in the write-ahead log.
pub(super) const LATE_COMMITS: &str = "--backend-batch-interval 10m";

/// A member logs this text when its nodes have started and its cluster has formed.
pub(super) const READY: &str = "ready to serve client requests";

/// Only the member that imports its directory logs this text.
const IMPORTED: &str = "imported etcd's data";

impl Group {
    /// Starts `N` members of etcd, and writes the key of [`Member::put`]. In `flags`, `NAME` stands
    /// for the name of each member.
    pub(super) fn of_etcd<const N: usize>(
        mut site: Site,
        scheme: &'static str,
        flags: &str,
    ) -> Self {
        if scheme == "https" {
            shell(&site, CERTIFY);
        }
        let mut members = Member::all::<N>(&mut site, "m", scheme);
        for member in &mut members {
            let flags = flags.replace("NAME", &member.name);
            member.flags = format!("{} {QUICK_FLAGS} {flags}", member.flags);
            member.start_program(&mut site, Path::new("etcd"), "");
        }
        Self::running(site, members.into(), scheme)
    }

    pub(super) fn start_etcd(&mut self, at: usize, more: &str) {
        self.members[at].start_program(&mut self.site, Path::new("etcd"), more);
    }

    pub(super) fn start_paxosd(&mut self, at: usize, more: &str) {
        self.members[at].start(&mut self.site, more);
    }

    /// Sends `signal` to a member, and waits until the member has exited.
    pub(super) fn stop(&mut self, at: usize, signal: Signal) {
        self.site.running.remove(&self.members[at].name).unwrap().end(signal);
    }

    /// Kills all members, and starts paxosd with the same flags.
    pub(super) fn take_over(&mut self) {
        self.stop_all();
        for at in 0..self.members.len() {
            self.start_paxosd(at, "");
        }
    }

    /// Returns the place of the member that has imported its directory since its last start.
    pub(super) fn source(&self) -> usize {
        let has_imported = |at: &usize| self.site.log(&self.members[*at].name).contains(IMPORTED);
        let sources: Vec<usize> = (0..self.members.len()).filter(has_imported).collect();
        assert_eq!(sources.len(), 1, "exactly one member imports\n{}", self.site.logs());
        sources[0]
    }

    pub(super) fn wait_for_log(&self, at: usize, wanted: &str) {
        let name = &self.members[at].name;
        self.site.wait(&format!("{name} logs `{wanted}`"), || self.site.log(name).contains(wanted));
    }

    /// Waits until a member has exited with an error, and returns what it has printed.
    pub(super) fn wait_for_failure(&mut self, at: usize) -> String {
        let name = &self.members[at].name;
        let pid = self.site.running[name].id();
        self.site.wait(&format!("{name} exits"), || {
            assert!(!self.site.log(name).contains(READY), "{name} serves\n{}", self.site.logs());
            !procfs::runs(pid)
        });
        let status = self.site.running.remove(name).unwrap().wait().unwrap();
        let log = self.site.log(name);
        assert!(status.code().is_some_and(|code| code != 0), "{name}: {status}\n{log}");
        log
    }

    /// Starts paxosd as a member, and returns the error with which paxosd refuses to run. Checks
    /// that the error has a hint, and that no file of the member has changed.
    pub(super) fn refusal_of(&mut self, at: usize, more: &str) -> String {
        let before = self.files(at);
        self.start_paxosd(at, more);
        let log = self.wait_for_failure(at);
        let error = &log[log.rfind("paxosd: ").unwrap_or_else(|| panic!("no error in: {log}"))..];
        assert!(error.contains("hint: "), "{error}");
        assert_eq!(self.files(at), before, "files have changed before: {error}");
        without_line_breaks(error)
    }

    /// Runs `paxosd etcd` with the flags of a member and `more`. Returns whether the command has
    /// succeeded, and what it has printed.
    pub(super) fn run_paxosd(&self, at: usize, more: &str) -> (bool, String) {
        let output = self.site.run(&format!("etcd {} {more}", self.members[at].flags));
        (output.status.success(), text(&output))
    }

    /// Lists the directories of a member, with the checksum and the size of each file.
    pub(super) fn files(&self, at: usize) -> String {
        let name = &self.members[at].name;
        let list = "-type f -exec cksum {} + -o -print";
        shell(&self.site, &format!("find . -path './{name}.[ew]*' \\( {list} \\) | sort"))
    }

    /// Copies the directories of all members, which must be stopped.
    pub(super) fn save_directories(&self) {
        shell(&self.site, "mkdir saved; cp -a --sparse=always m?.[ew]* saved");
    }

    /// Replaces the directories of all members with the saved copies.
    pub(super) fn restore_directories(&self) {
        shell(&self.site, "rm -rf m?.[ew]*; cp -a --sparse=always saved/* .");
    }

    /// Returns the revision in the database of a stopped member, as etcd's own tool reads it.
    pub(super) fn database_revision(&self, at: usize) -> u64 {
        let database = self.site.path(&format!("{}.etcd/member/snap/db", self.members[at].name));
        let mut status = Command::new(snapshot_tool());
        status.args(["snapshot", "status", "--write-out", "json"]).arg(database);
        let status: Value = serde_json::from_str(&done(&status.output().unwrap())).unwrap();
        number(&status["revision"])
    }

    /// Returns a client of all members. `user` is `None` if the cluster has no users.
    pub(super) fn client(&self, user: Option<&'static str>) -> Client {
        self.client_of(&self.members, user)
    }

    /// Returns a client of one member.
    pub(super) fn client_at(&self, at: usize, user: Option<&'static str>) -> Client {
        self.client_of(&self.members[at..=at], user)
    }

    fn client_of(&self, members: &[Member], user: Option<&'static str>) -> Client {
        let ports = members.iter().map(|member| member.port).collect();
        let ca_file = (self.scheme == "https").then(|| self.site.path("client-ca.crt"));
        Client::new(ports, ca_file, user)
    }

    /// Enables the users `root`, `writer` and `reader`. The last two may use only `load/`.
    pub(super) fn enable_users(&self) {
        let mut client = self.client(None);
        for name in ["root", "writer", "reader"] {
            client.ensure("auth/user/add", &json!({ "name": name, "password": PASSWORD }));
            client.ensure("auth/role/add", &json!({ "name": name }));
            client.ensure("auth/user/grant", &json!({ "user": name, "role": name }));
        }
        for (name, kind) in [("writer", "READWRITE"), ("reader", "READ")] {
            let (key, end) = (base64("load/"), base64("load0"));
            let permission = json!({ "permType": kind, "key": key, "range_end": end });
            client.ensure("auth/role/grant", &json!({ "name": name, "perm": permission }));
        }
        client.ensure("auth/enable", &json!({}));
    }

    /// Checks that each member has the key of [`Member::put`], and confirms a write.
    pub(super) fn assert_all_serve(&self, user: Option<&'static str>) {
        for at in 0..self.members.len() {
            let mut client = self.client_at(at, user);
            let read = json!({ "key": "YQ==" });
            let serves = || client.call("kv/range", &read).is_ok();
            self.site.wait(&format!("{} serves", self.members[at].name), serves);
            assert_eq!(client.must("kv/range", &read)["kvs"][0]["value"], "Yg==");
            client.put("written", "x");
        }
    }
}

/// Returns the program that reads and restores snapshots. etcd 3.4 has no `etcdutl`.
pub(super) fn snapshot_tool() -> &'static str {
    if etcd_minor_version() == 4 { "etcdctl" } else { "etcdutl" }
}

/// Returns the minor version of the etcd on the `PATH`, such as 4 for 3.4.23.
pub(super) fn etcd_minor_version() -> u64 {
    let version = done(&Command::new("etcd").arg("--version").output().unwrap());
    version.split('.').nth(1).unwrap().parse().unwrap()
}

/// Undoes the wrapping of a message.
pub(super) fn without_line_breaks(message: &str) -> String {
    message.split_whitespace().collect::<Vec<_>>().join(" ")
}

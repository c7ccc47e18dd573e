//! The *fence*: a file in the data directory with which etcd refuses to start.
//!
//! Without it, a rollback of the binary would start a new, empty etcd without users. etcd expects
//! `proxy` to be the folder of its former proxy mode, and exits if it finds a plain file there.
//! The text of the file tells the operator whether it may be deleted.

use std::io;
use std::path::Path;

use super::directory::write_if_changed;

const FENCE_FILE: &str = "proxy";

/// The text of the fence while a takeover has changed nothing else in the directory.
const PROVISIONAL_TEXT: &str = "\
PROVISIONAL

paxosd has begun to take over from etcd. This file keeps etcd from starting here.

To go back to etcd, stop paxosd on all members, and then read this file on each
member. If none says FINAL, delete the files and start etcd. Nothing is lost.
Otherwise see docs/operate/takeover.md in paxosd's manual.
";

/// The text of the fence once paxosd may have data that etcd's files lack.
const FINAL_TEXT: &str = "\
FINAL

This directory belongs to paxosd. This file keeps etcd from starting here,
because etcd would serve old data, or begin a new cluster without keys and users.
Do not delete it.

To go back to etcd, run `etcdctl snapshot save` while paxosd runs. Then stop
paxosd, and run `etcdutl snapshot restore` into a new, empty directory on each
member. docs/operate/takeover.md in paxosd's manual has the steps.
";

/// Whether the data directory `dir` has the fence.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(FENCE_FILE).is_file()
}

/// Durably creates the fence of a takeover that can still be undone.
pub(super) fn create_provisional(dir: &Path) -> io::Result<()> {
    write_if_changed(&dir.join(FENCE_FILE), PROVISIONAL_TEXT)
}

/// Durably creates the fence of a directory that belongs to paxosd, in place of a provisional one.
pub(super) fn create_final(dir: &Path) -> io::Result<()> {
    write_if_changed(&dir.join(FENCE_FILE), FINAL_TEXT)
}

//! The *fence*: a file in the data directory with which etcd refuses to start.
//!
//! Without it, a rollback of the binary would start a new, empty etcd without users. etcd expects
//! `proxy` to be the folder of its former proxy mode, and exits if it finds a plain file there.

use std::io;
use std::path::Path;

use paxosd_storage::replace_private;

const FENCE_FILE: &str = "proxy";

/// The text of the fence, for the operator who wonders why etcd does not start.
const FENCE_TEXT: &str = "\
paxosd has run in this directory. This file keeps etcd from starting here,
because etcd would serve old data, or begin a new cluster without keys and users.

To go back to etcd:

- If a takeover has not finished, etcd's files are still in member/snap on every
  member that had them. Then stop paxosd, delete this file on all members, and
  start etcd. Nothing is lost.

- Otherwise, only paxosd has the current data. Run `etcdctl snapshot save` while
  paxosd runs, stop paxosd, and run `etcdutl snapshot restore` into a new, empty
  directory on each member.

docs/operate/takeover.md in paxosd's manual has the steps.
";

/// Whether the data directory `dir` has the fence.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(FENCE_FILE).is_file()
}

/// Durably creates the fence in the data directory `dir`, unless it exists.
pub(super) fn create(dir: &Path) -> io::Result<()> {
    if exists(dir) {
        return Ok(());
    }
    replace_private(&dir.join(FENCE_FILE), FENCE_TEXT.as_bytes())
}

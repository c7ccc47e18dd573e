//! The released programs, which `tests/support/released.sh` builds from the git history.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Cluster;

/// The first release. It has format 1: no keys, no TLS and no tokens.
pub(crate) const FIRST: &str = "6700370";

/// The second release. It has the formats 2 to 6.
pub(crate) const SECOND: &str = "d7d1685";

/// The third release. It has format 7.
pub(crate) const THIRD: &str = "29557ec";

/// The fourth release, version 0.2.0. It has format 8.
pub(crate) const FOURTH: &str = "30bc9f6";

/// The fifth release, version 0.3.0. It has format 9.
pub(crate) const FIFTH: &str = "8d92eb22";

/// The sixth release, version 0.4.0. It has format 10.
pub(crate) const SIXTH: &str = "a5c74631";

/// The seventh release, version 0.5.0. It has format 11.
pub(crate) const SEVENTH: &str = "0ac8c190";

/// The last release. It is the only one beside whose nodes the program under test must run.
pub(crate) const LAST: &str = SEVENTH;

/// The newest format version of the last release. It refuses a file with a higher `format_max`.
pub(crate) const LAST_FORMAT: u64 = 11;

/// Returns the path of a release's binary. Mark each test that calls this with
/// `#[ignore = "needs the last release: tests/support/released.sh"]`, or "the older releases".
pub(crate) fn program(commit: &str) -> PathBuf {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released");
    let program = released.join(commit).join("paxosd");
    assert!(program.exists(), "the binary is missing: run tests/support/released.sh {commit}");
    program
}

/// Returns ten nodes, of which none runs yet. The nodes `old` get the program of the last release.
/// The file has no `format_max`, so each node allows the newest format of its own program.
pub(crate) fn beside_last_release(old: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(|_| {});
    let text = fs::read_to_string(cluster.config_file()).unwrap();
    let lines = text.split_inclusive('\n').filter(|line| !line.contains("format_max:"));
    fs::write(cluster.config_file(), lines.collect::<String>()).unwrap();
    cluster.programs.extend(old.iter().map(|name| ((*name).to_owned(), program(LAST))));
    cluster
}

//! The released programs, which `tests/support/released.sh` builds from the git history.

use std::path::{Path, PathBuf};

use paxosd::config::Config;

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

/// Returns the path of a release's binary. Mark each test that calls this with
/// `#[ignore = "needs the older releases: tests/support/released.sh"]`, or "the last two releases".
pub(crate) fn program(commit: &str) -> PathBuf {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released");
    let program = released.join(commit).join("paxosd");
    assert!(program.exists(), "{} is missing: run tests/support/released.sh", program.display());
    program
}

/// A cluster of which nothing runs yet. Only the node `new` gets the program under test, and all
/// others that of the second release.
pub(crate) fn all_but(new: &str, change: impl FnOnce(&mut Config)) -> Cluster {
    let mut cluster = Cluster::prepare(|config| {
        change(config);
        // The second release refuses a file with a higher number.
        config.cluster.format_max = 6;
    });
    for name in cluster.names().into_iter().filter(|name| name != new) {
        cluster.programs.insert(name, program(SECOND));
    }
    cluster
}

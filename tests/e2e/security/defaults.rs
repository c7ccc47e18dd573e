//! What the default settings keep private, and which credentials they refuse.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use crate::Cluster;

#[test]
fn data_is_private_also_in_a_directory_that_existed_before() {
    let mut cluster = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    let dirs = ["acceptor1", "learner1"].map(|name| cluster.data_dir().join(name));
    for dir in &dirs {
        fs::create_dir(dir).unwrap();
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    cluster.start_all();
    cluster.client(1).send("secret").unwrap();
    cluster.kill9_all();
    for dir in dirs {
        assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o750);
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            assert_eq!(entry.metadata().unwrap().mode() & 0o077, 0, "{entry:?}");
        }
    }
}

//! `status` and `why` tell how many copies of a write there are.

use super::{done, finding, put, run};
use crate::Cluster;

#[test]
fn one_copy_is_a_warning_and_a_stranded_learner_an_error() {
    let mut cluster = Cluster::ten_with(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    put(&cluster, "key", "old");
    assert!(done(&cluster, "status").contains("2 of 3 acceptors at first, later 2 of 2 learners"));
    cluster.kill9("learner2");
    put(&cluster, "key", "new");
    done(&cluster, "members remove learner2");
    assert!(finding(&cluster, "one_copy").contains("only the learner learner1 counts"));
    assert!(finding(&cluster, "learner_not_counted").contains("members add learner2"));

    cluster.kill9("learner1");
    cluster.start_node("learner2");

    cluster.poll("learner2 says what it lacks", || {
        let (status, health) = cluster.health("learner2")?;
        (status == 503 && health.to_string().contains("only other learners have")).then_some(())
    });
    assert!(finding(&cluster, "no_learner").contains("Start learner1"));
    assert_eq!(run(&cluster, "why").0, 3);
    cluster.start_node("learner1");
    cluster.wait_healthy("learner2");
}

//! Which nodes get a request, when each behaves as a script says.

use super::cluster::Act::{
    self, Breaks, Busy, Closed, Follows, Hangs, Late, Refuses, Starts, Works,
};
use super::cluster::Cluster;
use super::in_virtual_time;
use crate::Outcome::{NotApplied, Unknown};
use crate::failover::{Call, Effect};
use crate::{ErrorKind, Result};

#[test]
fn a_request_that_is_safe_to_repeat_passes_nodes_that_fail_in_any_way() {
    for effect in [Effect::None, Effect::Idempotent] {
        for first in [Hangs, Breaks, Closed, Busy, Late] {
            assert_eq!(ask(effect, &[first, Works]).0.unwrap(), 1, "{effect:?} {first:?}");
        }
        let (refused, asked) = ask(effect, &[Refuses, Works]);
        assert_eq!((refused.unwrap_err().kind(), asked), (ErrorKind::Refused, vec![0]));
    }
}

#[test]
fn a_doubt_about_a_write_outlasts_what_later_nodes_say() {
    for first in [Hangs, Breaks, Late] {
        for second in [Busy, Refuses] {
            let outcome = |effect| ask(effect, &[first, second]).0.unwrap_err().outcome();
            assert_eq!(outcome(Effect::Idempotent), Unknown, "{first:?} {second:?}");
            assert_eq!(outcome(Effect::None), NotApplied, "{first:?} {second:?}");
        }
    }
}

#[test]
fn any_other_write_never_reaches_two_nodes_that_may_apply_it() {
    for (nodes, outcome, sent_to) in [
        ([Hangs, Works], Ok(1), vec![1]),
        ([Closed, Works], Ok(1), vec![1]),
        ([Busy, Works], Ok(1), vec![0, 1]),
        ([Breaks, Works], Err(Unknown), vec![0]),
        ([Late, Works], Err(Unknown), vec![0]),
        ([Hangs, Hangs], Err(NotApplied), vec![]),
        ([Closed, Starts], Ok(1), vec![1]),
    ] {
        let (result, asked) = ask(Effect::Write, &nodes);
        assert_eq!((result.map_err(|it| it.outcome()), asked), (outcome, sent_to), "{nodes:?}");
    }
}

#[test]
fn the_reason_of_the_leader_counts_wherever_it_is_asked() {
    let kind = |nodes: &[Act]| ask(Effect::Write, nodes).0.unwrap_err().kind();
    assert_eq!([kind(&[Busy, Follows]), kind(&[Follows, Busy])], [ErrorKind::Unavailable; 2]);
    assert_eq!(kind(&[Follows, Closed]), ErrorKind::NotLeader);
}

/// Returns the node that has served a put, and all that got it.
fn ask(effect: Effect, script: &[Act]) -> (Result<usize>, Vec<usize>) {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        cluster.state().script = script.to_vec();
        let call = Call::new(effect, http::Method::PUT, "/keys/a").for_leader();
        let answer = cluster.client(script.len()).ask(&call).await;
        (answer.map(|it| it.node), cluster.state().asked.clone())
    })
}

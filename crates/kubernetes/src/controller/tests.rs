//! Runs the whole controller against the fake Kubernetes, in virtual time.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::fake::Fake;
use super::preview::preview_with;
use super::round::Round;
use super::{PreviewError, Process};
use crate::fixture::{line, shipped_file, without_node};
use crate::json::{text_at, value_at, version_of};
use crate::lease::LEASE;
use crate::{CONFIG_MAP, CONTROLLER};

const TIMEOUT: Duration = Duration::from_secs(600);

#[tokio::test(start_paused = true)]
async fn a_replacement_is_created_before_the_old_node_stops() {
    let fake = started().await;
    fake.lock().edit(&with_learner3_for_learner1());
    reaches(&fake, "applied", "--data-of learner1").await;
    let mut changes = fake.lock().changes.clone();
    changes.retain(|change| change.contains("learner"));
    let expected = [
        "create services learner3",
        "create persistentvolumeclaims learner3-data",
        "create deployments learner3",
        "update services learner1-external",
        "delete deployments learner1",
        "delete services learner1",
    ];
    assert_eq!(changes, expected);
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_is_killed_within_each_action_ends_with_the_same_objects() {
    let (undisturbed, fake) = (started().await, started().await);
    undisturbed.lock().edit(&with_learner3_for_learner1());
    reaches(&undisturbed, "applied", "").await;
    fake.lock().webhook_delay = Duration::from_secs(1);
    fake.lock().edit(&with_learner3_for_learner1());
    let mut kills = 0;
    while !report(&fake).starts_with("applied") {
        kills += 1;
        assert!(kills < 30, "it makes no progress: {:#?}", fake.lock().changes);
        let last = fake.lock().changes.len() + 1 + kills % 3;
        run_until(&fake, || fake.lock().changes.len() >= last || is(&fake, "applied")).await;
    }
    assert!(kills > 4, "{kills}");
    for collection in ["deployments", "services", "persistentvolumeclaims", "ingresses"] {
        let [one, other] = [&undisturbed, &fake].map(|fake| {
            fake.lock().list(collection).map(|it| value_at(it, "/spec").clone()).collect::<Vec<_>>()
        });
        assert!(one == other, "the {collection} differ");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_webhook_only_delays_an_edit() {
    let fake = started().await;
    fake.lock().webhook_delay = Duration::from_secs(30);
    fake.lock().edit(&(shipped_file() + &line("client3", 11)));
    reaches(&fake, "applied", "with 11 nodes").await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_action_ends_if_the_lease_cannot_be_renewed() {
    let fake = started().await;
    fake.lock().webhook_delay = Duration::from_secs(30);
    fake.lock().edit(&(shipped_file() + &line("client3", 11)));
    let holder = || text_at(fake.lock().get("leases", LEASE), "/spec/holderIdentity").to_owned();
    run_until(&fake, || {
        if !holder().is_empty() {
            fake.lock().failing = vec!["update leases"];
        }
        report(&fake).contains("cannot update the Lease")
    })
    .await;
    assert_eq!(fake.lock().changes, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nothing_changes_until_the_lease_of_the_script_expires() {
    let fake = started().await;
    fake.lock().change("leases", LEASE, &["spec", "holderIdentity"], "the script".into());
    fake.lock().edit(&(shipped_file() + &line("client3", 11)));
    reaches(&fake, "in progress", "./deploy-paxos-k8s.sh is changing the cluster").await;
    assert_eq!(fake.lock().changes, [""; 0]);
    reaches(&fake, "applied", "with 11 nodes").await;
}

#[tokio::test(start_paused = true)]
async fn a_setting_restarts_each_node_once_but_none_whose_claim_is_being_deleted() {
    let fake = started().await;
    let deletion = ["metadata", "deletionTimestamp"];
    fake.lock().change("persistentvolumeclaims", "learner1-data", &deletion, "now".into());
    reaches(&fake, "waiting", "The volume claims learner1-data are being deleted").await;
    fake.lock().edit(&shipped_file().replace("format: text ", "format: json "));
    reaches(&fake, "waiting", "kubectl delete pod -n paxos -l app=learner1").await;
    let steps = preview_with(&fake.api(), &shipped_file()).await.unwrap();
    assert!(steps.contains("learner1-data are being deleted"), "{steps}");
    assert!(!fake.lock().get("persistentvolumeclaims", "learner1-data").is_null());

    fake.lock().change("persistentvolumeclaims", "learner1-data", &deletion, json!(null));
    reaches(&fake, "applied", "").await;
    let mut restarts = fake.lock().changes.clone();
    restarts.retain(|change| change.starts_with("update deployments"));
    assert_eq!(restarts.len(), 10, "{restarts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_taken_name_and_a_quota_are_named() {
    let fake = started().await;
    fake.lock().store(json!({"kind": "Deployment", "metadata": {"name": "learner3"}}));
    fake.lock().edit(&(shipped_file() + &line("learner3", 11)));
    reaches(&fake, "waiting", "deployments learner3: AlreadyExists").await;
    fake.lock().is_full = true;
    fake.lock().remove("deployments", "learner3");
    reaches(&fake, "waiting", "creates no pod for learner3: exceeded quota").await;
}

#[tokio::test(start_paused = true)]
async fn an_edit_names_the_stopped_acceptor_that_it_needs() {
    let fake = started().await;
    fake.lock().change("deployments", "acceptor1", &["spec", "replicas"], 0.into());
    fake.lock().edit(&without_node(&shipped_file(), "acceptor2"));
    reaches(&fake, "waiting", "acceptor1 is scaled to 0, and the edit needs it").await;
    fake.lock().change("deployments", "acceptor1", &["spec", "replicas"], 1.into());
    reaches(&fake, "applied", "If one acceptor fails, the cluster stops serving").await;
    fake.lock().edit(&without_node(&without_node(&shipped_file(), "acceptor2"), "learner2"));
    reaches(&fake, "applied", "If one acceptor or learner fails").await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_returns_with_its_line_but_not_with_an_old_file() {
    let fake = started().await;
    let newer = with_learner3_for_learner1();
    fake.lock().edit(&newer);
    reaches(&fake, "applied", "").await;
    fake.lock().changes.clear();
    fake.lock().edit(&shipped_file());
    reaches(&fake, "rejected", "Or return to the last accepted file").await;
    assert_eq!(fake.lock().changes, [""; 0]);

    fake.lock().edit(&(shipped_file() + &line("learner3", 11)));
    reaches(&fake, "applied", "with 11 nodes").await;
    let changes = fake.lock().changes.join("\n");
    assert!(
        changes.contains("create services learner1") && !changes.contains("claims"),
        "{changes}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_lasting_failure_to_read_is_reported_until_it_ends() {
    let fake = started().await;
    fake.lock().failing = vec!["list pods"];
    let began = Instant::now();
    reaches(&fake, "waiting", "The controller cannot list the pods: etcd is down.").await;
    assert!(began.elapsed() >= super::FAILURE_PATIENCE);
    // The edit stays applied, although a node has gone down meanwhile.
    fake.lock().change("deployments", "client2", &["spec", "replicas"], 0.into());
    fake.lock().failing.clear();
    reaches(&fake, "applied", "").await;
}

#[tokio::test(start_paused = true)]
async fn the_pods_of_other_programs_get_no_annotation() {
    let fake = Fake::new();
    let labels = json!({"app": "shop", "role": "client"});
    let foreign = json!({"kind": "Pod", "metadata": {"name": "shop", "labels": labels}});
    let stored = fake.lock().store(foreign);
    reaches(&fake, "applied", "").await;
    let namespace = fake.lock();
    assert_eq!(*namespace.get("pods", "shop"), stored);
    let annotated = namespace.list("pods").filter(|pod| pod.to_string().contains("paxosd-config"));
    assert_eq!(annotated.count(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_preview_lists_the_steps_or_the_mistakes_and_writes_nothing() {
    let early = preview_with(&Fake::new().api(), &shipped_file()).await;
    assert!(matches!(early, Err(PreviewError::Unavailable(_))), "{early:?}");
    let fake = started().await;
    fake.lock().edit(&with_learner3_for_learner1());
    reaches(&fake, "applied", "").await;
    fake.lock().failing = vec!["create", "update", "patch", "delete"];
    let preview = async |file: String| preview_with(&fake.api(), &file).await;

    let file = without_node(&with_learner3_for_learner1(), "acceptor3") + &line("client3", 12);
    let steps = preview(file.replace("heartbeat_ms: 50", "heartbeat_ms: 60")).await.unwrap();
    assert!(steps.starts_with("set election.heartbeat_ms: 50 -> 60\nadd client3\n"), "{steps}");
    assert!(steps.contains("remove acceptor3\nIf one acceptor fails"), "{steps}");
    for (file, expected) in [
        (shipped_file(), "learner1 has had a volume"),
        (file.replace("heartbeat_ms:", "hartbeat_ms:"), "did you mean `heartbeat_ms`"),
        (String::new(), "cluster.yaml"),
    ] {
        let Err(PreviewError::Rejected(mistakes)) = preview(file).await else {
            panic!("{expected}")
        };
        assert!(mistakes.contains(expected), "{mistakes}");
    }
}

/// Returns the shipped cluster, whose file the controller has accepted.
async fn started() -> Fake {
    let fake = Fake::new();
    reaches(&fake, "applied", "with 10 nodes").await;
    fake.lock().changes.clear();
    fake
}

fn with_learner3_for_learner1() -> String {
    without_node(&shipped_file(), "learner1") + &line("learner3", 11)
}

/// Runs a new controller until it reports `state` on the present file, with `text` in the reason.
async fn reaches(fake: &Fake, state: &str, text: &str) {
    run_until(fake, || is(fake, state) && report(fake).contains(text)).await;
}

/// Runs a new controller, and kills it as soon as `is_done`.
async fn run_until(fake: &Fake, is_done: impl Fn() -> bool) {
    let ask_nodes = async |_: &Client, round: &Round| round.ask_nodes(fake).await;
    let began = Instant::now();
    let wait = async {
        while !is_done() {
            assert!(
                began.elapsed() < TIMEOUT,
                "{}\n{:#?}",
                report(fake),
                fake.lock().changes.clone()
            );
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        never = Box::pin(Process::new(fake.api()).run(ask_nodes)) => match never {},
        () = wait => {}
    }
}

fn is(fake: &Fake, state: &str) -> bool {
    report(fake).starts_with(state)
}

/// Returns the state and the reason, or nothing if the report is about an earlier edit.
fn report(fake: &Fake) -> String {
    let namespace = fake.lock();
    let field = |pointer| text_at(namespace.get("configmaps", CONTROLLER), pointer);
    if field("/data/version") != version_of(namespace.get("configmaps", CONFIG_MAP)) {
        return String::new();
    }
    format!("{}: {}", field("/data/state"), field("/data/reason"))
}

//! A year in the life of a cluster, as an oracle for `paxosd why`.
//!
//! An administrator does random chores with the commands of the manual, and has random mishaps,
//! while a program writes. After each step:
//!
//! 1. If `why` reports something, the administrator does what it advises. A few rounds of that must
//!    end in "All is well".
//! 2. Then any one host is destroyed. Nothing that was confirmed may be lost, and more than a
//!    journal's worth of writes must succeed. The advice must mend that too.

mod advice;
mod callers;
mod chores;
mod hosts;
mod layout;
mod slow;
mod troubles;
mod writer;

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use paxosd::survey::cluster::Finding;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use testkit::turns::Turn;

use self::chores::BackgroundJob;
use self::hosts::Hosts;
use self::layout::Layout;
use self::slow::Slow;
use self::writer::{LARGE_VALUES, Writer};

const JOURNAL_BYTES: usize = 1 << 20;

/// Far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(120);

/// Nodes read their files once a second. "All is well" counts when it has lasted for this long.
const WELL_FOR: Duration = Duration::from_secs(2);

/// Findings count when they have stayed the same for this long.
const SAME_FOR: Duration = Duration::from_secs(4);

/// How often the administrator may have to act after one step.
const ROUNDS_MAX: usize = 4;

/// These findings count the events of ten minutes, in which this test puts a whole year. Stalls
/// come from the other tests on the same computer, and no step of this test can end them.
const PASS_WITH_TIME: [&str; 3] = ["restarts", "leader_changes", "process_stalls"];

/// These findings report what [`Slow`] does on purpose.
const SLOWNESS: [&str; 2] = ["slow_disk", "packet_loss"];

#[test]
#[ignore = "needs root and nft"]
fn a_short_year_of_machines() {
    let chores = [BackgroundJob::DeliverToSome, BackgroundJob::BlockPort, BackgroundJob::Wipe];
    Year::begin(Layout::Machines, "a_short_year_of_machines").live(&chores);
}

#[test]
#[ignore = "needs some minutes, root and nft"]
fn a_whole_year_of_machines() {
    Year::begin(Layout::Machines, "a_whole_year_of_machines").live_at_random();
}

#[test]
#[ignore = "needs some minutes, root and nft"]
fn a_whole_year_of_ten_nodes() {
    Year::begin(Layout::TenNodes, "a_whole_year_of_ten_nodes").live_at_random();
}

#[test]
#[ignore = "needs root"]
fn machines_with_little_cpu_form_a_cluster_over_few_connections() {
    let (_turn, mut hosts, began) = (Turn::take(), Hosts::new(Slow::Cpu), Instant::now());
    Layout::Machines.install(&mut hosts);
    while let Err(text) = hosts.desk.run("keys put first 1") {
        assert!(began.elapsed() < PATIENCE, "{text}");
        sleep(Duration::from_millis(500));
    }
    // With a connection for each link and each gossiping pair, they were over 150.
    // Until its own learner serves, each of the twelve nodes also asks all three for the users.
    let connections = || hosts.desk.tool("ss -Htn state established sport = 7001").lines().count();
    assert!((2..100).contains(&connections()), "{} connections", connections());
    // Those that only the start has needed time out.
    while connections() > 24 {
        assert!(began.elapsed() < PATIENCE, "{} connections stay", connections());
        sleep(Duration::from_millis(500));
    }
}

struct Year {
    layout: Layout,
    writer: Writer,
    hosts: Hosts,
    rng: ChaCha8Rng,
    /// The addresses that hosts have had.
    used: BTreeSet<String>,
    last_advice: String,
    began: Instant,
    _turn: Turn,
}

impl Year {
    fn begin(layout: Layout, test: &str) -> Self {
        let (turn, mut hosts) = (Turn::take(), Hosts::new(Slow::from_env()));
        layout.install(&mut hosts);
        let used = hosts.addresses().cloned().collect();
        let (writer, rng) = (Writer::start(&hosts.desk), crate::rng(test));
        let (last_advice, began) = (String::new(), Instant::now());
        Self { layout, writer, hosts, rng, used, last_advice, began, _turn: turn }
    }

    /// Each chore comes once before any comes again.
    fn live_at_random(mut self) {
        let steps = testkit::env_number("PAXOSD_YEAR_STEPS", 20).try_into().unwrap();
        let mut chores = Vec::new();
        while chores.len() < steps {
            let mut all = BackgroundJob::ALL;
            all.shuffle(&mut self.rng);
            chores.extend(all);
        }
        self.live(&chores[..steps]);
    }

    fn live(mut self, chores: &[BackgroundJob]) {
        self.mend();
        for (step, chore) in (1..).zip(chores) {
            self.tell(&format!("step {step}: {chore:?}"));
            self.do_chore(*chore);
            self.mend();
            self.lose_a_host();
            self.writer.assert_writes_go_on(step);
            callers::replace(&self.hosts.desk, step);
            self.writer.assert_nothing_is_lost();
            self.mend();
            callers::check(&self.hosts.desk, step);
        }
        let writes = self.writer.assert_nothing_is_lost();
        // The others come from the background.
        assert!(writes > 2 * LARGE_VALUES * chores.len(), "only {writes} writes were confirmed");
        self.tell(&format!("the year is over, and has kept {writes} confirmed writes"));
    }

    fn lose_a_host(&mut self) {
        let victim = self.any_listed("");
        self.tell(&format!("all is well, and {victim} is destroyed"));
        if self.layout == Layout::Machines {
            self.hosts.destroy(&victim);
        } else {
            self.hosts.wipe(&victim);
            // With two learners, the acceptors trim only while both run.
            if victim.starts_with("learner") {
                self.hosts.start(&victim);
            }
        }
    }

    /// Follows the advice of `why` until it says that all is well.
    fn mend(&mut self) {
        let (mut rounds, mut acted) = (0, Instant::now());
        loop {
            let findings = self.settled_findings();
            if findings.is_empty() {
                return;
            }
            assert!(
                rounds < ROUNDS_MAX,
                "{rounds} rounds of advice have not helped: {findings:#?}"
            );
            assert!(acted.elapsed() < PATIENCE, "the advice changes nothing: {findings:#?}");
            // Like a person, it takes the first advice that asks for something, and looks again.
            if findings.iter().any(|finding| self.follow(finding)) {
                (rounds, acted) = (rounds + 1, Instant::now());
            }
        }
    }

    fn settled_findings(&self) -> Vec<Finding> {
        let (began, mut since, mut before) = (Instant::now(), Instant::now(), None);
        loop {
            let findings = self.findings();
            let about = |all: &Vec<Finding>| -> Vec<_> {
                all.iter().map(|it| (it.kind.clone(), it.nodes.clone())).collect()
            };
            let now = findings.as_ref().map(about).ok();
            if now != before {
                (since, before) = (Instant::now(), now);
            }
            let same_for =
                findings.iter().flatten().filter_map(advice::wait).fold(SAME_FOR, Ord::max);
            match findings {
                Ok(none) if none.is_empty() && since.elapsed() >= WELL_FOR => return none,
                Ok(findings) if since.elapsed() >= same_for => return findings,
                last => assert!(began.elapsed() < PATIENCE, "nothing settles: {last:#?}"),
            }
            sleep(Duration::from_millis(500));
        }
    }

    fn findings(&self) -> Result<Vec<Finding>, String> {
        #[derive(Deserialize)]
        struct Report {
            findings: Vec<Finding>,
        }

        let (Ok(text) | Err(text)) = self.hosts.desk.run("why --output json");
        let Report { mut findings } = serde_json::from_str(&text).map_err(|_| text)?;
        findings.retain(|finding| !PASS_WITH_TIME.contains(&finding.kind.as_str()));
        if Slow::from_env() != Slow::Nothing {
            findings.retain(|finding| !SLOWNESS.contains(&finding.kind.as_str()));
        }
        Ok(findings)
    }

    /// The listed machines or nodes whose names begin with `kind`.
    fn listed(&self, kind: &str) -> Vec<String> {
        self.hosts.desk.listed().into_keys().filter(|name| name.starts_with(kind)).collect()
    }

    fn any_listed(&mut self, kind: &str) -> String {
        self.listed(kind).choose(&mut self.rng).unwrap().clone()
    }

    fn tell(&self, what: &str) {
        eprintln!("{:>4} s  {what}", self.began.elapsed().as_secs());
    }
}

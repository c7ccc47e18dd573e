//! The simulator: a whole cluster with the protocol code of the real program, in one thread, on a
//! virtual clock, network and disk. A seed decides everything, and the rules are checked after
//! every event.
//!
//! - [`rng`]: random choices, each kind with its own generator.
//! - `options`: what a seed decides first: sizes, settings and faults.
//! - [`plan`]: a seed, and what is left out of its run.
//! - `network`, [`disk`]: the simulated links and disks, with their faults.
//! - `host`, `acceptor_host`, `learner_host`: run one role.
//! - `roles`: creates the nodes of each role.
//! - `gossip`: how nodes learn of one another. `round_trips`: what proposers publish there.
//! - `detours`: how nodes pass messages on for one another.
//! - `member_file`: edits of the members in the configuration file, and the rules for these.
//! - `world`, `happening`, `queue`: the events in their order, and the starts and stops of nodes.
//! - `machines`: nodes that share a process.
//! - `fleet`: whole machines that come, move and go by calls and edits.
//! - `faults`, `workload`: the faults, and the callers meanwhile.
//! - `mishaps`: faults that destroy no byte, but mislead a machine.
//! - `old_copies`: old copies of directories that are put back.
//! - `removals`: an acceptor that returns after it was removed.
//! - `split`: partitions that last, and what must work meanwhile.
//! - `kv`: the callers that use keys, leases and locks, and the rules for these.
//! - `reads`: ranges that are read while learners fail. `learner_choice`: which learner is asked.
//! - `transit`: values that take long to cross a link, or are lost.
//! - `restored`: what a cluster begins with, if it was restored from a backup.
//! - `oracle`: the rules. `verdicts`: those for what learners say about a write. `formats`: that
//!   for refusals because of the format version.
//! - [`linearizable`]: checks histories, of the simulated cluster or of any other.
//! - [`runner`]: runs many seeds on all cores.
//! - [`minimise`]: shrinks a failing run.
//! - [`story`]: shows a run as a page.
//! - [`museum`]: planted bugs, and how many seeds it takes to notice each.
//! - [`model`]: a model checker: the same code in every state within small bounds.
//! - [`events`]: a separate model of the list, which tests the index of names and how readers
//!   resume.
//! - [`rollout`]: a separate model of Kubernetes, which tests the planner of rollouts.
//! - [`takeover`]: a separate model of etcd, which tests the takeover. [`seeded`] runs both models.
//! - [`straggler`]: one slow machine, and the times of calls at the others.
//! - [`costs`]: what fixed scenarios send and write.

mod acceptor_host;
mod bank;
mod bulk;
pub mod costs;
mod detours;
pub mod disk;
pub mod distance;
pub mod events;
mod faults;
mod fleet;
mod formats;
mod gossip;
mod happening;
mod host;
mod kv;
mod learner_choice;
mod learner_host;
pub mod linearizable;
mod links;
mod machines;
mod member_file;
pub mod minimise;
mod mishaps;
pub mod model;
mod mounts;
pub mod museum;
mod network;
mod old_copies;
mod options;
mod oracle;
pub mod plan;
mod queue;
mod reads;
mod removals;
mod report;
mod restored;
pub mod rng;
mod roles;
pub mod rollout;
mod round_trips;
pub mod runner;
pub mod seeded;
mod slow;
mod split;
pub mod story;
pub mod straggler;
mod streams;
pub mod takeover;
mod trace;
mod transit;
mod verdicts;
mod waste;
mod workload;
mod world;

pub use network::{Fate, MessageId, Route};
pub use oracle::{Subject, Violation};
pub use report::{Counters, Report};
pub use trace::{Keeps, Kind, Moment, Schedule, What};

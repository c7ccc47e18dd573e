//! `paxosd etcd` takes over the directories of real members of etcd (ADR 0075).
//!
//! The programs of etcd come from the `PATH`, so the same tests run with any version of etcd.
//!
//! The tests:
//! - `under_load` takes over while clients keep calling, and `oracle` compares with etcd.
//! - `crashes` kills a member after each step of the takeover.
//! - `rolling` replaces one member at a time, and `way_back` returns to etcd afterwards.
//! - `refusals` has directories that must not be taken over, and `dry_run` has `--check`.
//! - `members` has clusters whose members have changed, and `watches` has watches that resume.
//! - `stored` opens a directory that a release has taken over.
//!
//! Their helpers:
//! - `operator` starts and stops the members, and `rounds` does that in random orders.
//! - `client` calls a cluster that may be down. `workload` has the clients of `under_load`, and
//!   `history` checks what those clients have seen. `contents` reads everything in a store.

mod client;
mod contents;
mod crashes;
mod dry_run;
mod history;
mod members;
mod operator;
mod oracle;
mod refusals;
mod rolling;
mod rounds;
mod stored;
mod under_load;
mod watches;
mod way_back;
mod workload;

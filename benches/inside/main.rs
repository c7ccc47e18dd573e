//! Benchmarks of the parts of a node: the journal's turn, each role's step, the encoding of
//! messages, gossip, keys and watches. They open no sockets, and only one group writes to a disk.
//!
//! `cargo bench` measures everything, and `cargo bench -- learner` only what has that name. `cargo
//! test --bench inside` runs each benchmark once, to check that it still works.

mod acceptor;
mod codec;
mod fixture;
mod gateway;
mod gossip;
mod journal;
mod kv;
mod leader;
mod learner;
mod memory;
mod watches;

use std::time::Duration;

use criterion::Criterion;

fn main() {
    // Short, so that all of it takes less than a minute and is run often.
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1))
        .sample_size(40)
        .nresamples(10_000)
        .without_plots()
        .configure_from_args();
    journal::bench(&mut criterion);
    acceptor::bench(&mut criterion);
    leader::bench(&mut criterion);
    learner::bench(&mut criterion);
    gateway::bench(&mut criterion);
    codec::bench(&mut criterion);
    gossip::bench(&mut criterion);
    kv::bench(&mut criterion);
    watches::bench(&mut criterion);
    criterion.final_summary();
}

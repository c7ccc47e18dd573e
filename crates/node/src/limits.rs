//! Reports the usage of the limits that all callers share: connections, and memory for watches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use paxosd_http::ConnectionSlots;
use paxosd_http::budget::Budgets;
use paxosd_survey::limits::{Limited, Used};

use super::client::Shares;

/// The ports at which a node listens.
#[derive(Debug, Default)]
pub struct Ports(Mutex<Vec<OpenPort>>);

/// A port at which the node listens, with its connection usage.
#[derive(Debug)]
struct OpenPort {
    /// The TCP port number.
    number: u16,
    /// Tracks the port's open connections.
    slots: ConnectionSlots,
    /// The port's connection limit, which the port's server stores here.
    connections_max: Arc<AtomicUsize>,
}

impl Ports {
    /// Registers a port. The port's server must store its connection limit in the returned counter.
    pub fn add(&self, number: u16, slots: ConnectionSlots) -> Arc<AtomicUsize> {
        let connections_max = Arc::<AtomicUsize>::default();
        let port = OpenPort { number, slots, connections_max: connections_max.clone() };
        self.0.lock().push(port);
        connections_max
    }

    /// Returns the connection usage of each port.
    pub fn used(&self) -> Vec<Used> {
        let ports = self.0.lock();
        let used = |port: &OpenPort| Used {
            what: Limited::Connections { port: port.number },
            taken: port.slots.busy(),
            max: port.connections_max.load(Ordering::Relaxed),
            largest: port.slots.largest_holder(),
        };
        ports.iter().map(used).collect()
    }
}

/// Returns the usage of the memory budget for watches and lock waiters.
#[must_use]
pub fn watches_used() -> Used {
    let budget = &Budgets::of_process().watches;
    let taken = budget.used_bytes();
    let max = budget.bytes_max();
    Used { what: Limited::Watches, taken, max, largest: Shares::of_watches().largest_holder() }
}

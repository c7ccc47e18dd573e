//! Finds free ports for a cluster that no other test gets, in this process or another.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;

/// Ports for single nodes: two for each of ten, and some for nodes that join.
const OF_NODES: u16 = 32;

/// Ports of a machine: for callers, for the other machines, and for monitoring.
const OF_MACHINE: u16 = 3;

/// Ports of one block: those for nodes, and then those of three machines.
const BLOCK: u16 = OF_NODES + 3 * OF_MACHINE;

/// Below the ports that the kernel picks for outgoing connections (from 32768 on), so that none of
/// these takes the port of a node that is down.
const FIRST: u16 = 10_000;
const BLOCKS: u16 = (32_768 - FIRST) / BLOCK;

/// A block of ports, ours until it is dropped.
#[derive(Debug)]
pub struct Ports {
    next: u16,
    end: u16,
    _lock: File,
}

impl Ports {
    /// The first block whose lock is free and on which nobody listens.
    pub fn reserve() -> Self {
        let locks = std::env::temp_dir().join("paxosd-e2e-ports");
        std::fs::create_dir_all(&locks).unwrap();
        for block in 0..BLOCKS {
            let lock = File::create(locks.join(block.to_string())).unwrap();
            let next = FIRST + block * BLOCK;
            let end = next + BLOCK;
            let is_free = |port| TcpListener::bind(address(port)).is_ok();
            if lock.try_lock().is_ok() && (next..end).all(is_free) {
                return Self { next, end, _lock: lock };
            }
        }
        panic!("no block of free ports");
    }

    /// The ports that are not taken yet.
    pub const fn block(&self) -> Range<u16> {
        self.next..self.end
    }

    /// The first of the three ports of machine 1, 2 or 3.
    pub(crate) const fn of_machine(&self, number: u16) -> u16 {
        self.end - BLOCK + OF_NODES + (number - 1) * OF_MACHINE
    }

    /// Takes the next port of the block.
    pub fn take(&mut self) -> u16 {
        assert!(self.next < self.of_machine(1), "the block is used up");
        self.next += 1;
        self.next - 1
    }
}

/// Where `port` is open. The ports of machine N are at 127.0.0.N.
/// All other ports are at 127.0.0.1.
pub fn address(port: u16) -> SocketAddr {
    let is_in_a_block = (FIRST..FIRST + BLOCKS * BLOCK).contains(&port);
    let offset = if is_in_a_block { (port - FIRST) % BLOCK } else { 0 };
    let machine = offset.saturating_sub(OF_NODES) / OF_MACHINE + 1;
    (Ipv4Addr::new(127, 0, 0, machine.try_into().unwrap()), port).into()
}

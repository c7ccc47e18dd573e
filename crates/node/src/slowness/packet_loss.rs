//! Keeps the recent packet loss on the way to each other process. TCP hides a lost packet by
//! retransmitting it, but all later messages wait for that, often for 200 ms.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;

use paxosd_http::Address;
use paxosd_http::link::{OutboundConnection, TcpCounters};
use paxosd_survey::slowness::LinkLoss;
use tracing::info;

/// The number of sampling intervals in the window.
const WINDOW_INTERVALS: usize = 10;

/// If this many reads of the counters fail and none has ever succeeded, the system does not offer
/// them. Each further read could make the kernel try to load a module.
const FAILED_READS_MAX: u32 = 20;

/// The windows of all connections that this process has dialled.
#[derive(Debug, Default)]
pub(super) struct LossWindows {
    /// A window belongs to an address, so it continues when a lossy connection is replaced.
    by_address: BTreeMap<Address, LossWindow>,
    has_read_counters: bool,
    /// How many reads have failed before the first success.
    failed_reads: u32,
}

#[derive(Debug)]
struct LossWindow {
    /// The newest connection to the address.
    connection: OutboundConnection,
    /// The last counters of that connection.
    counters: TcpCounters,
    /// The growth of the counters in each interval, oldest first. An interval in which no counters
    /// could be read is `None`.
    intervals: VecDeque<Option<TcpCounters>>,
}

impl LossWindows {
    /// Ends an interval. `read` returns the counters for a local and a remote socket address.
    pub(super) fn observe(
        &mut self,
        connections: BTreeMap<Address, OutboundConnection>,
        read: impl Fn(SocketAddr, SocketAddr) -> io::Result<TcpCounters>,
    ) {
        let mut growths = BTreeMap::new();
        for (address, connection) in connections {
            let Some(counters) = self.try_read(|| read(connection.local, connection.remote)) else {
                continue;
            };
            let window = self.by_address.entry(address.clone()).or_insert_with(|| LossWindow {
                connection,
                counters: TcpCounters::default(),
                intervals: VecDeque::new(),
            });
            growths.insert(address, window.advance(connection, counters));
        }
        self.by_address.retain(|address, window| {
            if window.intervals.len() == WINDOW_INTERVALS {
                window.intervals.pop_front();
            }
            window.intervals.push_back(growths.remove(address));
            window.intervals.iter().any(Option::is_some)
        });
    }

    pub(super) fn summaries(&self) -> Vec<LinkLoss> {
        self.by_address.values().map(LossWindow::summary).collect()
    }

    fn try_read(&mut self, read: impl FnOnce() -> io::Result<TcpCounters>) -> Option<TcpCounters> {
        if self.failed_reads == FAILED_READS_MAX {
            return None;
        }
        let result = read();
        self.has_read_counters |= result.is_ok();
        if let Err(error) = &result
            && !self.has_read_counters
        {
            self.failed_reads += 1;
            if self.failed_reads == FAILED_READS_MAX {
                info!(%error, "cannot read the counters of TCP, so packet loss is not reported");
            }
        }
        result.ok()
    }
}

impl LossWindow {
    /// Stores the current `counters` of `connection`, and returns their growth.
    fn advance(&mut self, connection: OutboundConnection, counters: TcpCounters) -> TcpCounters {
        let is_same = connection == self.connection
            && counters.acknowledged_bytes >= self.counters.acknowledged_bytes;
        let growth = if is_same { counters.since(self.counters) } else { counters };
        self.connection = connection;
        self.counters = counters;
        growth
    }

    fn summary(&self) -> LinkLoss {
        let mut loss = LinkLoss { to: self.connection.node.get(), ..LinkLoss::default() };
        let mut duplicates = 0;
        // If nothing has arrived in an interval, the peer was down or cut off. Other findings
        // report that.
        for interval in self.intervals.iter().flatten().filter(|it| it.acknowledged_bytes > 0) {
            loss.sent_packets += u64::from(interval.sent_packets);
            loss.lost_packets += u64::from(interval.retransmitted_packets);
            loss.lossy_intervals +=
                u32::from(interval.retransmitted_packets > interval.duplicate_packets);
            duplicates += u64::from(interval.duplicate_packets);
        }
        loss.lost_packets = loss.lost_packets.saturating_sub(duplicates);
        loss
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use paxosd_core::types::NodeId;

    use super::*;

    #[test]
    fn losses_count_until_they_leave_the_window() {
        let mut link = Link::default();
        (0..4).for_each(|_| link.send(100, 7, 2));
        let wanted = LinkLoss { to: 5, sent_packets: 400, lost_packets: 20, lossy_intervals: 4 };
        assert_eq!(link.windows.summaries(), [wanted]);
        (0..WINDOW_INTERVALS).for_each(|_| link.send(100, 0, 0));
        let wanted = LinkLoss { to: 5, sent_packets: 1000, ..LinkLoss::default() };
        assert_eq!(link.windows.summaries(), [wanted]);
        (0..WINDOW_INTERVALS)
            .for_each(|_| link.windows.observe(BTreeMap::new(), TcpCounters::read));
        assert_eq!(link.windows.summaries(), []);
    }

    #[test]
    fn needless_retransmissions_and_a_silent_peer_are_no_loss() {
        let mut link = Link::default();
        link.send(100, 9, 9);
        link.send(4, 4, 0);
        let wanted = LinkLoss { to: 5, sent_packets: 100, ..LinkLoss::default() };
        assert_eq!(link.windows.summaries(), [wanted]);
    }

    #[test]
    fn a_new_connection_continues_the_window() {
        let mut link = Link::default();
        link.send(100, 10, 0);
        link = Link { local_port: 1, counters: TcpCounters::default(), ..link };
        link.send(200, 5, 0);
        let wanted = LinkLoss { to: 5, sent_packets: 300, lost_packets: 15, lossy_intervals: 2 };
        assert_eq!(link.windows.summaries(), [wanted]);
    }

    #[test]
    fn a_system_without_counters_is_not_asked_for_ever() {
        let reads = Cell::new(0);
        let fail = |_, _| {
            reads.set(reads.get() + 1);
            Err(io::ErrorKind::Unsupported.into())
        };
        let mut link = Link::default();
        (0..100).for_each(|_| link.windows.observe(connection_from(0), fail));
        assert_eq!(reads.take(), FAILED_READS_MAX);

        let mut link = Link::default();
        link.send(1, 0, 0);
        (0..100).for_each(|_| link.windows.observe(connection_from(0), fail));
        assert_eq!(reads.take(), 100);
    }

    #[derive(Default)]
    struct Link {
        windows: LossWindows,
        local_port: u16,
        counters: TcpCounters,
    }

    impl Link {
        /// Adds an interval with these numbers of packets.
        fn send(&mut self, sent: u32, retransmitted: u32, duplicates: u32) {
            self.counters.sent_packets += sent;
            self.counters.retransmitted_packets += retransmitted;
            self.counters.duplicate_packets += duplicates;
            self.counters.acknowledged_bytes += u64::from(sent - retransmitted);
            self.windows.observe(connection_from(self.local_port), |_, _| Ok(self.counters));
        }
    }

    fn connection_from(local_port: u16) -> BTreeMap<Address, OutboundConnection> {
        let connection = OutboundConnection {
            node: NodeId::new(5).unwrap(),
            local: ([192, 0, 2, 1], local_port).into(),
            remote: ([192, 0, 2, 2], 7001).into(),
        };
        BTreeMap::from([(connection.remote.into(), connection)])
    }
}

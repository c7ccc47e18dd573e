//! Carries IP packets between TUN devices, and delays, limits, drops and counts them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tun_tap::Iface;

/// The first three bytes of all addresses.
const SUBNET: [u8; 3] = [10, 9, 0];

/// The last byte of the address with the number 0.
const FIRST_HOST: u8 = 100;

/// A link with a limited rate drops the packets that would wait longer than this.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(100);

/// The address of the machine with this `number`. It exists only inside a [`super::Network`].
pub const fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(SUBNET[0], SUBNET[1], SUBNET[2], FIRST_HOST + number)
}

/// What happens to the packets between two machines. The default passes each packet at once.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// Each direction takes half of this time.
    pub round_trip: Duration,
    /// The share of the packets that each direction loses.
    pub loss_percent: u32,
    /// The rate of each direction, if it is limited.
    pub megabits_per_second: Option<u32>,
}

impl Link {
    /// A link with this round trip, which loses nothing and has no limit.
    pub fn with_round_trip_ms(ms: u64) -> Self {
        Self { round_trip: Duration::from_millis(ms), ..Self::default() }
    }
}

/// One thread for each device runs [`Router::receive_from`], and one more [`Router::deliver`].
#[derive(Debug)]
pub(super) struct Router {
    /// By the numbers of their addresses.
    devices: Vec<Iface>,
    state: Mutex<State>,
    /// Signals a new first packet in [`State::delayed`], and the end.
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    /// By the numbers of the sender and the receiver.
    directions: BTreeMap<(u8, u8), Direction>,
    /// The packets on their way, by their time of arrival and then in the order of sending.
    delayed: BTreeMap<(Instant, u64), Vec<u8>>,
    packets_delayed: u64,
    rng: ChaCha8Rng,
    is_closed: bool,
}

/// One direction of a link.
#[derive(Debug, Default)]
struct Direction {
    link: Link,
    /// When the link will have sent all packets that it has taken.
    free_at: Option<Instant>,
    bytes_passed: u64,
}

impl Router {
    pub(super) fn new(devices: Vec<Iface>) -> Self {
        let state = State {
            directions: BTreeMap::new(),
            delayed: BTreeMap::new(),
            packets_delayed: 0,
            rng: ChaCha8Rng::seed_from_u64(1),
            is_closed: false,
        };
        Self { devices, state: Mutex::new(state), changed: Condvar::new() }
    }

    pub(super) fn set_link(&self, from: u8, to: u8, link: Link) {
        self.state.lock().unwrap().directions.entry((from, to)).or_default().link = link;
    }

    /// The bytes that have passed, without those from and to `number`.
    pub(super) fn bytes_except(&self, number: u8) -> u64 {
        let state = self.state.lock().unwrap();
        let others =
            state.directions.iter().filter(|((from, to), _)| *from != number && *to != number);
        others.map(|(_, direction)| direction.bytes_passed).sum()
    }

    /// Takes the packets of one device, until the device is removed.
    pub(super) fn receive_from(&self, from: u8) {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length) = self.devices[usize::from(from)].recv(&mut buffer) {
            let packet = &buffer[..length];
            let Some(to) = receiver_of(packet) else { continue };
            let mut state = self.state.lock().unwrap();
            let now = Instant::now();
            let chance = state.rng.next_u32();
            let direction = state.directions.entry((from, to)).or_default();
            let Some(arrival) = direction.admit(now, length, chance) else { continue };
            if arrival == now {
                drop(state);
                self.send(packet);
                continue;
            }
            state.packets_delayed += 1;
            let place = (arrival, state.packets_delayed);
            state.delayed.insert(place, packet.to_vec());
            if state.delayed.keys().next() == Some(&place) {
                self.changed.notify_one();
            }
        }
    }

    /// Delivers each delayed packet at its time, until [`Router::close`].
    pub(super) fn deliver(&self) {
        let mut state = self.state.lock().unwrap();
        while !state.is_closed {
            let Some(first) = state.delayed.first_entry() else {
                state = self.changed.wait(state).unwrap();
                continue;
            };
            let wait = first.key().0.saturating_duration_since(Instant::now());
            if wait.is_zero() {
                let packet = first.remove();
                drop(state);
                self.send(&packet);
                state = self.state.lock().unwrap();
            } else {
                state = self.changed.wait_timeout(state, wait).unwrap().0;
            }
        }
    }

    pub(super) fn close(&self) {
        self.state.lock().unwrap().is_closed = true;
        self.changed.notify_one();
    }

    /// A packet for an unknown address or a removed device is lost.
    fn send(&self, packet: &[u8]) {
        if let Some(device) = receiver_of(packet).and_then(|to| self.devices.get(usize::from(to))) {
            drop(device.send(packet));
        }
    }
}

impl Direction {
    /// Returns when a packet of `length` bytes arrives, or `None` if it is lost. `chance` is a
    /// random number.
    fn admit(&mut self, now: Instant, length: usize, chance: u32) -> Option<Instant> {
        let begins_at = self.free_at.map_or(now, |free_at| free_at.max(now));
        if chance % 100 < self.link.loss_percent || begins_at > now + QUEUE_TIME_MAX {
            return None;
        }
        let bytes = u64::try_from(length).ok()?;
        let rate = self.link.megabits_per_second;
        let sending = rate.map_or(Duration::ZERO, |rate| Duration::from_micros(8 * bytes) / rate);
        self.free_at = Some(begins_at + sending);
        self.bytes_passed += bytes;
        Some(begins_at + sending + self.link.round_trip / 2)
    }
}

/// The number of the address to which `packet` goes, if it is an IPv4 packet for [`SUBNET`].
fn receiver_of(packet: &[u8]) -> Option<u8> {
    let (host, subnet) = packet.get(16..20)?.split_last()?;
    let is_ours = packet[0] >> 4 == 4 && subnet == SUBNET;
    host.checked_sub(FIRST_HOST).filter(|_| is_ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_link_queues_packets_and_drops_those_beyond_its_queue() {
        let link = Link { megabits_per_second: Some(1), ..Link::with_round_trip_ms(20) };
        let mut direction = Direction { link, ..Direction::default() };
        let now = Instant::now();
        // 5,000 bytes take 40 ms.
        let arrivals = [(); 4].map(|()| Some((direction.admit(now, 5000, 0)? - now).as_millis()));
        assert_eq!(arrivals, [Some(50), Some(90), Some(130), None]);
        assert_eq!(direction.bytes_passed, 15_000);
    }

    #[test]
    fn a_lossy_link_loses_its_share() {
        let link = Link { loss_percent: 10, ..Link::default() };
        let mut direction = Direction { link, ..Direction::default() };
        let now = Instant::now();
        assert_eq!((0..1000).filter_map(|chance| direction.admit(now, 1, chance)).count(), 900);
    }
}

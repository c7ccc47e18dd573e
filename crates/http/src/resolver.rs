//! Resolves host names for all links and HTTP calls of a process.
//!
//! At most one lookup runs for each name at a time, and it continues even if its callers give up.
//! While lookups hang or fail, callers get the last addresses that a lookup has found.
//!
//! Only a successful lookup replaces the addresses of a name. Even "no such name" does not clear
//! them, because glibc also reports that during an outage of the name servers: it returns the error
//! of the last source in `nsswitch.conf`. So an address may lead to a machine that is gone, or to
//! another process. Links verify which node responds. HTTP calls verify only the cluster, so the
//! client stops using a connection once its address no longer belongs to the name.
//! [`Resolver::failure`] tells the diagnosis that a name no longer resolves.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use futures_util::future::select_ok;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long the result of a lookup is reused. This limits the rate of lookups while many links
/// redial a machine that is down.
const LOOKUP_CACHE_TTL: Duration = Duration::from_millis(100);

/// Once a lookup has run for this long, its callers fall back to the last successful result.
const USE_CACHED_ADDRESSES_AFTER: Duration = Duration::from_millis(500);

/// A lookup that takes longer than this is considered slow: it has waited for a dead name server.
const SLOW_LOOKUP_THRESHOLD: Duration = Duration::from_secs(2);

/// How long to wait for a first lookup. The system resolver gives each name server 5 s, so this
/// leaves time to reach the second server.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// How long a name is still reported as slow after a slow lookup has finished.
const SLOW_LOOKUP_REPORT_WINDOW: Duration = Duration::from_secs(30);

/// While HTTP calls go to a name whose last lookup has failed, the lookup is repeated this often.
const FAILED_LOOKUP_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long an address that a name has lost is remembered. This is much longer than a connection
/// stays idle, so each pooled connection to that address is either used or closed in this time.
const FORMER_ADDRESS_TTL: Duration = Duration::from_secs(600);

/// Above this many cached names, the resolver evicts those that have not been looked up recently.
const CACHED_NAMES_MAX: usize = 1024;

/// The resolver of this process.
pub static RESOLVER: Resolver = Resolver::with_lookup(system_lookup);

/// A caching DNS resolver, which shares each lookup among concurrent callers.
#[derive(Debug)]
pub struct Resolver {
    /// The cached result and the lookup state of each host name.
    names: Mutex<BTreeMap<String, watch::Sender<NameState>>>,
    /// The blocking function that performs a lookup. Tests replace it.
    look_up: fn(&str) -> LookupResult,
}

/// The addresses that a lookup has found, or its error message.
type LookupResult = Result<Vec<SocketAddr>, String>;

/// The cached result for one host name, and the state of its lookups.
#[derive(Debug, Default)]
struct NameState {
    /// The last successful result. If it is empty, `last_error` has the reason.
    addresses: Vec<SocketAddr>,
    /// The addresses that only earlier results had, each with the time at which it was replaced.
    former_addresses: BTreeMap<IpAddr, Instant>,
    /// Why the last lookup failed, or `None` if it succeeded.
    last_error: Option<String>,
    /// When the current lookup began, or `None` if no lookup is running.
    lookup_running_since: Option<Instant>,
    /// When the last lookup finished.
    last_lookup_ended_at: Option<Instant>,
    /// How long the last lookup took.
    last_lookup_duration: Duration,
}

impl Resolver {
    pub(crate) const fn with_lookup(look_up: fn(&str) -> LookupResult) -> Self {
        Self { names: Mutex::new(BTreeMap::new()), look_up }
    }

    /// Returns the addresses of `host` (at least one), with `port`.
    ///
    /// # Errors
    /// When the name does not resolve, and there is no earlier result to fall back to.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let mut name = self.start_lookup(host);
        let (ended_at, wait_limit) = {
            // Read both values under one borrow. A second, overlapping borrow could deadlock with
            // the lookup thread, which needs the write lock.
            let known = name.borrow();
            (known.last_lookup_ended_at, known.wait_before_fallback())
        };
        let has_ended = |state: &NameState| {
            state.lookup_running_since.is_none() || state.last_lookup_ended_at != ended_at
        };
        // After a timeout, the code below falls back to the last successful result.
        drop(timeout(wait_limit, name.wait_for(has_ended)).await);
        let NameState { addresses, last_error, .. } = &*name.borrow();
        if addresses.is_empty() {
            let text = last_error.clone().unwrap_or_default();
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        let mut found = addresses.clone();
        for address in &mut found {
            address.set_port(port);
        }
        Ok(found)
    }

    /// Waits until one of `hosts` resolves, for at most [`LOOKUP_TIMEOUT`]. A CLI command calls
    /// this before it starts its own timeout, so that a slow name server does not use that up.
    pub async fn await_any(&self, hosts: &[&str]) {
        let lookups: Vec<_> = hosts.iter().map(|host| Box::pin(self.resolve(host, 0))).collect();
        if !lookups.is_empty() {
            // Failures are ignored here, because the request that follows reports them.
            drop(timeout(LOOKUP_TIMEOUT, select_ok(lookups)).await);
        }
    }

    /// Returns the error of the last lookup of `host`, if that lookup has failed and callers
    /// therefore get older addresses.
    ///
    /// In that case the name is also looked up again in the background. A process whose connections
    /// stay open makes no other lookups, and would report the error long after the DNS is repaired.
    pub fn failure(&self, host: &str) -> Option<String> {
        let name = self.names().get(host)?.subscribe();
        let error = name.borrow().error_behind_fallback()?;
        self.start_lookup(host);
        Some(error)
    }

    /// Returns the addresses that `host` has recently lost. An open connection to such an address
    /// may lead to another machine.
    ///
    /// If the last lookup has failed, the name is also looked up again in the background. Otherwise
    /// a process whose connections stay open might never learn the new address.
    pub(crate) fn former_addresses(&self, host: &str) -> Vec<IpAddr> {
        let names = self.names();
        let Some(name) = names.get(host) else { return Vec::new() };
        let state = name.borrow();
        let former = state.former_addresses.iter();
        let recent = former.filter(|(_, lost_at)| lost_at.elapsed() < FORMER_ADDRESS_TTL);
        let addresses = recent.map(|(address, _)| *address).collect();
        let is_retry_due =
            state.last_error.is_some() && !state.was_looked_up_within(FAILED_LOOKUP_RETRY_INTERVAL);
        // Starting a lookup takes both locks again.
        drop(state);
        drop(names);
        if is_retry_due {
            self.start_lookup(host);
        }
        addresses
    }

    /// Returns the names whose current or recent lookup is slow.
    pub fn slow_names(&self) -> Vec<String> {
        let names = self.names();
        names
            .iter()
            .filter(|(_, state)| state.borrow().is_slow())
            .map(|(host, _)| host.clone())
            .collect()
    }

    /// Starts a lookup of `host`, unless one is running or has just finished. Returns a receiver
    /// for the state of that name.
    fn start_lookup(&self, host: &str) -> watch::Receiver<NameState> {
        let mut names = self.names();
        if names.len() > CACHED_NAMES_MAX {
            names.retain(|_, state| state.borrow().was_looked_up_within(SLOW_LOOKUP_REPORT_WINDOW));
        }
        let name = names.entry(host.to_owned()).or_default();
        if !name.borrow().was_looked_up_within(LOOKUP_CACHE_TTL) {
            name.send_modify(|state| state.lookup_running_since = Some(Instant::now()));
            let look_up = self.look_up;
            let host = host.to_owned();
            let sender = name.clone();
            // Use a detached thread instead of `spawn_blocking`, because the runtime would wait for
            // a hung lookup at shutdown.
            let spawned =
                std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
                    let found = look_up(&host);
                    sender.send_modify(|state| state.on_lookup_result(found));
                });
            if let Err(error) = spawned {
                name.send_modify(|state| state.on_lookup_result(Err(error.to_string())));
            }
        }
        name.subscribe()
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<NameState>>> {
        self.names.lock()
    }
}

impl NameState {
    fn on_lookup_result(&mut self, found: LookupResult) {
        self.last_lookup_duration = self.current_lookup_duration();
        self.last_lookup_ended_at = Some(Instant::now());
        self.lookup_running_since = None;
        self.last_error = match found {
            Ok(addresses) if addresses.is_empty() => Some("the name has no address".to_owned()),
            Ok(addresses) => {
                self.replace_addresses(addresses);
                None
            }
            Err(text) => Some(text),
        };
    }

    /// Stores the result of a successful lookup, and remembers the addresses that it lacks.
    fn replace_addresses(&mut self, addresses: Vec<SocketAddr>) {
        let now = Instant::now();
        self.former_addresses.retain(|_, lost_at| now - *lost_at < FORMER_ADDRESS_TTL);
        self.former_addresses.extend(self.addresses.iter().map(|address| (address.ip(), now)));
        for address in &addresses {
            self.former_addresses.remove(&address.ip());
        }
        self.addresses = addresses;
    }

    /// Returns the error of the last lookup, if callers get older addresses instead of that error.
    fn error_behind_fallback(&self) -> Option<String> {
        self.last_error.clone().filter(|_| !self.addresses.is_empty())
    }

    /// Returns how long a caller should wait for the running lookup before it falls back to the
    /// cached addresses. Without cached addresses, the wait is unlimited.
    fn wait_before_fallback(&self) -> Duration {
        if self.addresses.is_empty() {
            Duration::MAX
        } else if self.is_slow() {
            Duration::ZERO
        } else {
            USE_CACHED_ADDRESSES_AFTER.saturating_sub(self.current_lookup_duration())
        }
    }

    fn current_lookup_duration(&self) -> Duration {
        self.lookup_running_since.map_or(Duration::ZERO, |it| it.elapsed())
    }

    fn has_lookup_ended_within(&self, span: Duration) -> bool {
        self.last_lookup_ended_at.is_some_and(|ended_at| ended_at.elapsed() < span)
    }

    /// Returns whether a lookup of this name is running, or has ended less than `span` ago.
    fn was_looked_up_within(&self, span: Duration) -> bool {
        self.lookup_running_since.is_some() || self.has_lookup_ended_within(span)
    }

    /// Returns whether the running lookup, or one that has ended recently, has taken too long.
    fn is_slow(&self) -> bool {
        self.current_lookup_duration() > SLOW_LOOKUP_THRESHOLD
            || self.last_lookup_duration > SLOW_LOOKUP_THRESHOLD
                && self.has_lookup_ended_within(SLOW_LOOKUP_REPORT_WINDOW)
    }
}

/// Looks up `host` with `getaddrinfo`, so that the hosts file and `nsswitch.conf` apply.
fn system_lookup(host: &str) -> LookupResult {
    let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
    Ok(found.collect())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn only_a_successful_lookup_replaces_the_addresses() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = Resolver::with_lookup(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            0 | 2 | 4 => Err("no such name".to_owned()),
            5 => Ok(Vec::new()),
            7 => loop {
                std::thread::park();
            },
            number => Ok(vec![([192, 0, 2, number], 0).into()]),
        });
        let expected = [None].into_iter().chain([1, 1, 3, 3, 3, 6, 6, 6].map(Some));
        for wanted in expected {
            let wanted = wanted.map(|it| vec![([192, 0, 2, it], 80).into()]);
            for found in join_all([(); 5].map(|()| resolver.resolve("a.test", 80))).await {
                assert_eq!(found.ok(), wanted);
            }
            tokio::time::sleep(LOOKUP_CACHE_TTL).await;
        }
        assert_eq!(LOOKUPS.load(Ordering::Relaxed), 8);
    }

    #[tokio::test]
    async fn a_failure_is_reported_until_the_name_resolves_again() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = Resolver::with_lookup(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            1 => Err("no such name".to_owned()),
            _ => Ok(vec![([192, 0, 2, 1], 0).into()]),
        });
        assert_eq!(resolver.failure("a.test"), None);
        for wanted in [None, Some("no such name")] {
            resolver.resolve("a.test", 80).await.unwrap();
            assert_eq!(resolver.failure("a.test").as_deref(), wanted);
            tokio::time::sleep(LOOKUP_CACHE_TTL).await;
        }
        // No caller resolves the name any more.
        let recovery = async {
            while resolver.failure("a.test").is_some() {
                tokio::time::sleep(LOOKUP_CACHE_TTL).await;
            }
        };
        timeout(Duration::from_secs(30), recovery).await.unwrap();
    }
}

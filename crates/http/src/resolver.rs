//! Resolves host names for all links and HTTP calls of a process.
//!
//! Each name has one lookup at a time, which goes on when its callers give up. The last good answer
//! counts only while lookups hang or fail for the moment. "No such name" clears it.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use futures_util::future::select_ok;
use paxosd_core::types::locks::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// For so long, all callers get the same result. Many links dial a machine that is down.
const FRESH: Duration = Duration::from_millis(100);

/// After this time, the last good answer stands in for a lookup.
const HANGS: Duration = Duration::from_millis(500);

/// A lookup that takes so long has waited for a dead name server.
const SLOW: Duration = Duration::from_secs(2);

/// The system gives each name server 5 s. This is enough for the second one.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// For how long a slow lookup is reported.
const REPORTED: Duration = Duration::from_secs(30);

/// With more names, it forgets those that have not been looked up lately.
const NAMES_MAX: usize = 1024;

/// The resolver of this process.
pub static RESOLVER: Resolver = Resolver::asking(ask_system);

/// Remembers the lookups of each name.
#[derive(Debug)]
pub struct Resolver {
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
    ask: fn(&str) -> Lookup,
}

type Lookup = Result<Vec<SocketAddr>, Failure>;

#[derive(Debug, Default)]
struct Failure {
    text: String,
    is_no_such_name: bool,
}

#[derive(Debug, Default)]
struct Name {
    /// The last good answer. If it is empty, `failure` says why.
    addresses: Vec<SocketAddr>,
    failure: String,
    /// When the lookup began that runs now.
    running_since: Option<Instant>,
    /// When the last lookup ended, and how long it took.
    ended_at: Option<Instant>,
    took: Duration,
}

impl Resolver {
    const fn asking(ask: fn(&str) -> Lookup) -> Self {
        Self { names: Mutex::new(BTreeMap::new()), ask }
    }

    /// The addresses of `host`, at least one.
    ///
    /// # Errors
    /// When the name does not resolve, and no earlier answer counts.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let mut name = self.begin(host);
        let (ended_at, wait) = {
            // A second borrow beside this one would deadlock with the lookup's thread.
            let known = name.borrow();
            (known.ended_at, known.wait())
        };
        let has_ended = |it: &Name| it.running_since.is_none() || it.ended_at != ended_at;
        drop(timeout(wait, name.wait_for(has_ended)).await);
        let Name { addresses, failure, .. } = &*name.borrow();
        if addresses.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, failure.clone()));
        }
        let mut found = addresses.clone();
        for address in &mut found {
            address.set_port(port);
        }
        Ok(found)
    }

    /// Waits for the first of `hosts` that resolves. A command does so before its deadline begins.
    pub async fn await_any(&self, hosts: &[&str]) {
        let lookups: Vec<_> = hosts.iter().map(|host| Box::pin(self.resolve(host, 0))).collect();
        if !lookups.is_empty() {
            // The call that follows reports the failures.
            drop(timeout(LOOKUP_TIMEOUT, select_ok(lookups)).await);
        }
    }

    /// The names whose lookups are slow now.
    pub fn slow_names(&self) -> Vec<String> {
        let names = self.names();
        names.iter().filter(|(_, it)| it.borrow().is_slow()).map(|(host, _)| host.clone()).collect()
    }

    /// Starts a lookup, unless one runs or has just ended.
    fn begin(&self, host: &str) -> watch::Receiver<Name> {
        let mut names = self.names();
        if names.len() > NAMES_MAX {
            names.retain(|_, it| it.borrow().is_active_within(REPORTED));
        }
        let name = names.entry(host.to_owned()).or_default();
        if !name.borrow().is_active_within(FRESH) {
            name.send_modify(|it| it.running_since = Some(Instant::now()));
            let (ask, host, told) = (self.ask, host.to_owned(), name.clone());
            // The runtime would wait for a hung thread of its own when the process stops.
            let spawned =
                std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
                    let found = ask(&host);
                    told.send_modify(|it| it.on_result(found));
                });
            if let Err(error) = spawned {
                let failure = Failure { text: error.to_string(), is_no_such_name: false };
                name.send_modify(|it| it.on_result(Err(failure)));
            }
        }
        name.subscribe()
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<Name>>> {
        self.names.lock()
    }
}

impl Name {
    fn on_result(&mut self, found: Lookup) {
        (self.took, self.ended_at) = (self.running_for(), Some(Instant::now()));
        self.running_since = None;
        match found {
            Ok(addresses) => self.addresses = addresses,
            Err(Failure { text, is_no_such_name }) => {
                self.failure = text;
                self.addresses.retain(|_| !is_no_such_name);
            }
        }
    }

    /// How long a caller waits for the running lookup.
    fn wait(&self) -> Duration {
        if self.addresses.is_empty() {
            Duration::MAX
        } else if self.is_slow() {
            Duration::ZERO
        } else {
            HANGS.saturating_sub(self.running_for())
        }
    }

    fn running_for(&self) -> Duration {
        self.running_since.map_or(Duration::ZERO, |it| it.elapsed())
    }

    fn has_ended_within(&self, span: Duration) -> bool {
        self.ended_at.is_some_and(|it| it.elapsed() < span)
    }

    fn is_active_within(&self, span: Duration) -> bool {
        self.running_since.is_some() || self.has_ended_within(span)
    }

    fn is_slow(&self) -> bool {
        self.running_for() > SLOW || self.took > SLOW && self.has_ended_within(REPORTED)
    }
}

/// The standard library does not tell "no such name" from a name server that is down.
fn ask_system(host: &str) -> Lookup {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(host), None, Some(hints)).map_err(|error| Failure {
        is_no_such_name: matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData),
        text: error.to_string(),
    })?;
    Ok(found.flatten().map(|it| it.sockaddr).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn an_old_answer_counts_only_while_lookups_hang_or_fail_for_the_moment() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = Resolver::asking(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            1 | 4 => Err(Failure::default()),
            3 => Err(Failure { is_no_such_name: true, ..Failure::default() }),
            6 => loop {
                std::thread::park();
            },
            number => Ok(vec![([192, 0, 2, number], 0).into()]),
        });
        for wanted in [Some(0), Some(0), Some(2), None, None, Some(5), Some(5), Some(5)] {
            let wanted = wanted.map(|it| vec![([192, 0, 2, it], 80).into()]);
            for found in join_all([(); 5].map(|()| resolver.resolve("a.test", 80))).await {
                assert_eq!(found.ok(), wanted);
            }
            tokio::time::sleep(FRESH).await;
        }
        assert_eq!(LOOKUPS.load(Ordering::Relaxed), 7);
    }
}

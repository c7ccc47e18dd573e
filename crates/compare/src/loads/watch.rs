//! How soon watchers hear of changes: many gRPC streams that all see the same writes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::procfs::own_cpu;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::driver::{Asks, LoadResult, WARM_UP};
use super::pauses::Pauses;
use super::tally::{Tally, Window};
use crate::plan::value::{key, number_in, value};
use crate::wire::etcd::{Client, Watch};
use crate::wire::messages::CreateRequest;

/// Changes a second. Each watcher hears of all of them.
const CHANGES: u32 = 10;

/// Connections that the watchers share.
const CHANNELS: usize = 10;

/// How long all watches together may take to begin.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Lets `watchers` watch at `doors` while `writer` makes changes, and counts what they hear within
/// `counted`. `next` is the number of the next change.
pub(crate) async fn run(
    (watchers, doors): (u32, &[SocketAddr]),
    mut writer: impl Asks,
    next: &Rc<Cell<u64>>,
    counted: Duration,
    system_cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let clients: Vec<Client> =
        doors.iter().cycle().take(CHANNELS).copied().map(Client::new).collect();
    let mut begun = JoinSet::new();
    for client in clients.iter().cycle().take(usize::try_from(watchers)?) {
        begun.spawn_local(Watcher::begin(client.clone()));
    }
    let all = async {
        let mut watching = Vec::new();
        while let Some(watcher) = begun.join_next().await {
            watching.push(watcher.context("begin to watch")??);
        }
        Ok::<_, anyhow::Error>(watching)
    };
    let watching = timeout(TIMEOUT, all).await.context("not all watches have begun")??;
    let pauses = Pauses::watch();
    let from = Instant::now() + WARM_UP;
    let window = Window { from, end: from + counted };
    // When each change was asked for.
    let every = Duration::from_secs(1) / CHANGES;
    let changes = CHANGES * u32::try_from((WARM_UP + counted).as_secs())?;
    let mut listening = JoinSet::new();
    let first = next.replace(next.get() + u64::from(changes));
    let last = next.get() - 1;
    for watcher in watching {
        listening.spawn_local(watcher.hear(last));
    }
    let mut asked = BTreeMap::new();
    let mut cpu = (Duration::ZERO, Duration::ZERO);
    let start = window.from - WARM_UP;
    for (number, change) in (first..=last).zip(0..) {
        let due = start + every * change;
        sleep_until(due).await;
        if due <= window.from {
            cpu = (system_cpu()?, own_cpu()?);
        }
        asked.insert(number, Instant::now());
        if let Err(setback) = writer.ask(number).await {
            ensure!(pauses.has_stood_still(), "a change failed: {}", setback.why());
            // The load is measured again, and the watchers would wait for the last change.
            listening.shutdown().await;
            break;
        }
    }
    sleep_until(window.end).await;
    let after = (system_cpu()?, own_cpu()?);
    let mut tally = Tally::new(window);
    while let Some(heard) = timeout(TIMEOUT, listening.join_next()).await? {
        for (number, at) in heard?? {
            if let Some(since) = asked.get(&number) {
                tally.grant(*since, at);
            }
        }
    }
    Ok(LoadResult {
        seen: tally.close(),
        cpu: after.0.saturating_sub(cpu.0),
        load_cpu: after.1.saturating_sub(cpu.1),
        stood_still: pauses.longest(),
    })
}

/// One who watches all keys that are written here.
struct Watcher {
    watch: Watch,
}

impl Watcher {
    async fn begin(client: Client) -> Result<Self> {
        let first = key(0);
        let prefix = first.trim_end_matches('0').to_owned();
        // The next byte after the last one of the prefix.
        let end = prefix.trim_end_matches('-').to_owned() + ".";
        let (key, range_end) = (prefix.into(), end.into());
        let watch = client.watch(CreateRequest { key, range_end, ..Default::default() }).await;
        Ok(Self { watch: watch.context("watch")? })
    }

    /// The numbers of all changes through `last`, and when they came.
    async fn hear(mut self, last: u64) -> Result<Vec<(u64, Instant)>> {
        let mut heard = Vec::new();
        loop {
            let message = self.watch.next().await.context("watch")?;
            let now = Instant::now();
            for event in message.events {
                let found = event.kv.unwrap_or_default().value;
                let number = number_in(&found).context("an event has another value")?;
                if found != value(number) {
                    bail!("the value of an event has changed on its way");
                }
                heard.push((number, now));
                if number == last {
                    return Ok(heard);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;
    use crate::loads::pauses::check_pause;
    use crate::wire::Setback;

    /// Its changes fail from this number on.
    struct FailsAt(u64);

    impl Asks for FailsAt {
        async fn ask(&mut self, number: u64) -> Result<(), Setback> {
            Setback::unless(number < self.0, "no leader")
        }
    }

    #[tokio::test]
    async fn a_pause_during_the_watches_is_noticed() {
        check_pause(Duration::from_millis(80), load(FailsAt(u64::MAX))).await;
    }

    #[tokio::test]
    async fn a_change_may_fail_only_after_a_pause() {
        check_pause(Duration::from_millis(600), load(FailsAt(12))).await;
        let failed = LocalSet::new().run_until(load(FailsAt(0))).await.unwrap_err();
        assert!(failed.to_string().starts_with("a change failed"), "{failed}");
    }

    async fn load(writer: FailsAt) -> Result<LoadResult> {
        run((0, &[]), writer, &Rc::default(), Duration::from_secs(1), || Ok(Duration::ZERO)).await
    }
}

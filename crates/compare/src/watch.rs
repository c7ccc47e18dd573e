//! How soon watchers hear of changes: many gRPC streams that all see the same writes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Buf as _, Bytes, BytesMut};
use prost::{Message, Oneof};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::load::{Borne, WARM_UP};
use crate::procfs::own_cpu;
use crate::tally::{Tally, Window};
use crate::value::{key, value};
use crate::wire::Caller;
use crate::wire::grpc::{Channel, Stream, framed};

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
    mut writer: Caller,
    next: &Rc<Cell<u64>>,
    counted: Duration,
    system_cpu: impl Fn() -> Result<Duration>,
) -> Result<Borne> {
    let channels: Vec<Rc<Channel>> =
        doors.iter().cycle().take(CHANNELS).map(|door| Rc::new(Channel::new(*door))).collect();
    let mut begun = JoinSet::new();
    for channel in channels.iter().cycle().take(usize::try_from(watchers)?) {
        begun.spawn_local(Watcher::begin(Rc::clone(channel)));
    }
    let all = async {
        let mut watching = Vec::new();
        while let Some(watcher) = begun.join_next().await {
            watching.push(watcher.context("begin to watch")??);
        }
        Ok::<_, anyhow::Error>(watching)
    };
    let watching = timeout(TIMEOUT, all).await.context("not all watches have begun")??;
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
            bail!("a change failed: {}", setback.why());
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
    Ok(Borne {
        seen: tally.close(),
        cpu: after.0.saturating_sub(cpu.0),
        load_cpu: after.1.saturating_sub(cpu.1),
        stood_still: Duration::ZERO,
    })
}

/// One who watches all keys that are written here.
struct Watcher {
    stream: Stream,
    unread: BytesMut,
}

impl Watcher {
    async fn begin(channel: Rc<Channel>) -> Result<Self> {
        let first = key(0);
        let prefix = first.trim_end_matches('0').to_owned();
        // The next byte after the last one of the prefix.
        let end = prefix.trim_end_matches('-').to_owned() + ".";
        let create = CreateRequest { key: prefix.into(), range_end: end.into() };
        let request = framed(&WatchRequest { request: Some(Request::Create(create)) });
        let opened = channel.open("/etcdserverpb.Watch/Watch", request).await;
        let stream = opened.map_err(|setback| anyhow::anyhow!("watch: {}", setback.why()))?;
        let mut watcher = Self { stream, unread: BytesMut::new() };
        let created = watcher.next().await?;
        if !created.created {
            bail!("the first answer does not say that the watch has begun");
        }
        Ok(watcher)
    }

    /// The numbers of all changes through `last`, and when they came.
    async fn hear(mut self, last: u64) -> Result<Vec<(u64, Instant)>> {
        let mut heard = Vec::new();
        loop {
            let message = self.next().await?;
            let now = Instant::now();
            for event in message.events {
                let value = event.kv.unwrap_or_default().value;
                let number = value.get(..16).and_then(|digits| str::from_utf8(digits).ok());
                let number = number.and_then(|digits| u64::from_str_radix(digits, 16).ok());
                let number = number.context("an event has another value")?;
                if value != value_of(number) {
                    bail!("the value of an event has changed on its way");
                }
                heard.push((number, now));
                if number == last {
                    return Ok(heard);
                }
            }
        }
    }

    /// The next message of the stream.
    async fn next(&mut self) -> Result<WatchResponse> {
        loop {
            if let Some(length) = self.unread.get(1..5) {
                let length = usize::try_from(u32::from_be_bytes(length.try_into()?))?;
                if self.unread.len() >= 5 + length {
                    self.unread.advance(5);
                    return Ok(WatchResponse::decode(self.unread.split_to(length))?);
                }
            }
            let more = self.stream.chunk().await;
            let more = more.map_err(|setback| anyhow::anyhow!("watch: {}", setback.why()))?;
            self.unread.extend_from_slice(&more.context("the watch has ended")?);
        }
    }
}

fn value_of(number: u64) -> Bytes {
    value(number).into()
}

// What is used of etcd's rpc.proto and kv.proto.

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(oneof = "Request", tags = "1")]
    request: Option<Request>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Request {
    #[prost(message, tag = "1")]
    Create(CreateRequest),
}

#[derive(Clone, PartialEq, Message)]
struct CreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

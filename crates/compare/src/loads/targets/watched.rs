//! How long one caller waits for an event, and for the answer to a progress request.
//!
//! The caller has a watch at each node and uses the nodes in turn. Otherwise the result would
//! depend on whether its node happens to lead.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;
use tokio::task::{JoinHandle, spawn_local};

use crate::loads::driver::Asks;
use crate::plan::cell::VALUE_BYTES;
use crate::plan::value::sized;
use crate::wire::Setback;
use crate::wire::etcd::{Client, Watch};
use crate::wire::messages::{CreateRequest, Event, revision};

/// A node with a watch of a key that no other node watches.
struct Watched {
    client: Client,
    key: Bytes,
    watch: Watch,
}

/// The nodes, with the one that was used last at the end.
struct Turns(VecDeque<Watched>);

impl Turns {
    async fn begin(nodes: &[Client], name: &str) -> Result<Self, Setback> {
        let mut all = VecDeque::new();
        for (index, client) in nodes.iter().enumerate() {
            let key = Bytes::from(format!("{name}/{index}"));
            let watch = client.watch(CreateRequest { key: key.clone(), ..Default::default() });
            all.push_back(Watched { client: client.clone(), key, watch: watch.await? });
        }
        Ok(Self(all))
    }

    fn next(&mut self) -> &mut Watched {
        self.0.rotate_left(1);
        self.current()
    }

    fn current(&mut self) -> &mut Watched {
        self.0.back_mut().expect("a cluster has nodes")
    }
}

/// Puts a key, and waits for the event.
pub(super) struct Events {
    turns: Turns,
    /// The last put, whose answer may come after its event, and the revision of that event.
    put: Option<(JoinHandle<Result<i64, Setback>>, i64)>,
}

impl Events {
    pub(super) async fn begin(nodes: &[Client]) -> Result<Self, Setback> {
        Ok(Self { turns: Turns::begin(nodes, "event").await?, put: None })
    }
}

impl Asks for Events {
    async fn prepare(&mut self, _: u64) -> Result<(), Setback> {
        let Some((put, heard)) = self.put.take() else { return Ok(()) };
        let revision = put.await.map_err(|_| Setback::Lost("the put was abandoned"))??;
        Setback::unless(revision == heard, "the event has another revision than its put")
    }

    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let Watched { client, key, watch } = self.turns.next();
        let value = sized(number, VALUE_BYTES);
        let (client, its_key, its_value) = (client.clone(), key.clone(), value.clone());
        let put = spawn_local(async move { client.put(its_key, its_value).await });
        let message = watch.next().await?;
        let [Event { kv: Some(found), .. }] = &message.events[..] else {
            return Err(Setback::Refused("not one event".to_owned()));
        };
        self.put = Some((put, found.mod_revision));
        Setback::unless(found.key == *key && found.value == value, "a wrong event")
    }
}

/// Puts a key that nobody watches. Then it asks for progress until the answer has that revision,
/// as Kubernetes does before it serves a read from its cache. Only the asking is timed.
pub(super) struct Progress {
    turns: Turns,
    written: i64,
}

impl Progress {
    pub(super) async fn begin(nodes: &[Client]) -> Result<Self, Setback> {
        Ok(Self { turns: Turns::begin(nodes, "quiet").await?, written: 0 })
    }
}

impl Asks for Progress {
    async fn prepare(&mut self, number: u64) -> Result<(), Setback> {
        let client = &self.turns.next().client;
        self.written = client.put("unwatched".into(), sized(number, VALUE_BYTES)).await?;
        Ok(())
    }

    async fn ask(&mut self, _: u64) -> Result<(), Setback> {
        let watch = &mut self.turns.current().watch;
        loop {
            watch.request_progress()?;
            let message = watch.next().await?;
            Setback::unless(message.events.is_empty(), "an event of a key that was not written")?;
            if revision(message.header.as_ref()) >= self.written {
                return Ok(());
            }
        }
    }
}

/// Puts a key, and waits for its event on each of many connections.
pub(super) struct Fanout {
    writer: Client,
    watches: Vec<Watch>,
}

impl Fanout {
    const KEY: Bytes = Bytes::from_static(b"fanout");
    const CONNECTIONS: usize = 300;

    pub(super) async fn begin(writer: Client, doors: &[SocketAddr]) -> Result<Self, Setback> {
        let mut watches = Vec::new();
        for &door in doors.iter().cycle().take(Self::CONNECTIONS) {
            let create = CreateRequest { key: Self::KEY, ..Default::default() };
            watches.push(Client::new(door).watch(create).await?);
        }
        Ok(Self { writer, watches })
    }
}

impl Asks for Fanout {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let revision = self.writer.put(Self::KEY, sized(number, VALUE_BYTES)).await?;
        for watch in &mut self.watches {
            let events = watch.next().await?.events;
            let is_it =
                matches!(&events[..], [Event { kv: Some(it), .. }] if it.mod_revision == revision);
            Setback::unless(is_it, "a wrong event")?;
        }
        Ok(())
    }
}

//! The callers of the API server. Each checks its answers.

use std::cell::Cell as Counter;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use http::Method;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::driver::{self, Asks, LoadResult};
use crate::plan::kubernetes::{CALLERS, Load, OBJECTS, TEXT_BYTES};
use crate::wire::Setback;
use crate::wire::kubernetes::{Answer, Client};

/// The API server asks the store for progress at most so often. A list that came sooner would wait
/// for the rest of this time, and so the longer the quicker the write before it was.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// The API server has a cache for each resource. Writes of config maps do not reach this one's.
const NAMESPACES: &str = "/api/v1/namespaces";

#[derive(Debug, Deserialize)]
struct Object {
    metadata: Metadata,
    #[serde(default)]
    data: Data,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    #[serde(rename = "resourceVersion")]
    version: String,
}

#[derive(Debug, Default, Deserialize)]
struct Data {
    text: String,
}

#[derive(Debug, Deserialize)]
struct Event {
    object: Object,
}

/// Creates the first objects.
pub(crate) async fn fill(client: &Client) -> Result<()> {
    let mut creators = JoinSet::new();
    for first in 0..CALLERS {
        let client = client.clone();
        creators.spawn_local(async move {
            for number in (0..OBJECTS / CALLERS).map(|it| it * CALLERS + first) {
                create(&client, &format!("first-{number}")).await?;
            }
            Ok::<(), Setback>(())
        });
    }
    while let Some(created) = creators.join_next().await {
        created?.context("create the first objects")?;
    }
    Ok(())
}

/// Lets the callers of `load` ask for `counted`.
pub(crate) async fn run(
    load: Load,
    client: &Client,
    next: &Rc<Counter<u64>>,
    counted: Duration,
    cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let all = || (0..CALLERS).map(|_| client.clone());
    match load {
        Load::Create => driver::run(all().map(Creator).collect(), next, counted, cpu).await,
        Load::Get => driver::run(all().map(Getter).collect(), next, counted, cpu).await,
        Load::Update => {
            let mut updaters = Vec::new();
            for number in 0..CALLERS {
                updaters.push(Updater::of(client, &format!("updated-{number}")).await?);
            }
            driver::run(updaters, next, counted, cpu).await
        }
        Load::Event => {
            let updater = Updater::of(client, "watched").await?;
            let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion={}", updater.version);
            let events = client.open(Method::GET, &path, String::new()).await.context("watch")?;
            driver::run(vec![Watcher { updater, events }], next, counted, cpu).await
        }
        Load::List => {
            let lister = Lister(Updater::of(client, "other").await?);
            driver::run(vec![lister], next, counted, cpu).await
        }
        Load::Restart => bail!("a restart has no callers"),
    }
}

struct Creator(Client);

impl Asks for Creator {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        create(&self.0, &format!("created-{number}")).await.map(drop)
    }
}

struct Getter(Client);

impl Asks for Getter {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let path = format!("{CONFIG_MAPS}/first-{}", number % OBJECTS);
        let found: Object = self.0.json(Method::GET, &path, String::new()).await?;
        Setback::unless(found.data.text == text(0), "another object")
    }
}

/// Updates an object of its own, on the condition that nobody else has.
struct Updater {
    client: Client,
    name: String,
    version: String,
}

impl Updater {
    async fn of(client: &Client, name: &str) -> Result<Self> {
        let created = create(client, name).await.with_context(|| format!("create {name}"))?;
        Ok(Self {
            client: client.clone(),
            name: name.to_owned(),
            version: created.metadata.version,
        })
    }
}

impl Asks for Updater {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let path = format!("{CONFIG_MAPS}/{}", self.name);
        let body = config_map(&self.name, &self.version, number);
        let updated: Object = self.client.json(Method::PUT, &path, body).await?;
        let is_new = updated.metadata.version != self.version;
        self.version = updated.metadata.version;
        Setback::unless(is_new, "an update without a new version")
    }
}

/// Updates an object, and waits for its event.
struct Watcher {
    updater: Updater,
    events: Answer,
}

impl Asks for Watcher {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        self.updater.ask(number).await?;
        let Event { object } = self.events.line().await?;
        Setback::unless(object.metadata.version == self.updater.version, "another event")
    }
}

/// Lists the namespaces after an update of a config map. The API server answers only when the
/// store has told its watch of the namespaces that it has missed nothing.
struct Lister(Updater);

impl Asks for Lister {
    async fn prepare(&mut self, number: u64) -> Result<(), Setback> {
        sleep(PROGRESS_PERIOD).await;
        self.0.ask(number).await
    }

    async fn ask(&mut self, _: u64) -> Result<(), Setback> {
        let list: Object = self.0.client.json(Method::GET, NAMESPACES, String::new()).await?;
        let [listed, written] = [&list.metadata.version, &self.0.version].map(|it| it.parse().ok());
        Setback::unless(written.is_some_and(|it: u64| listed >= Some(it)), "a stale list")
    }
}

async fn create(client: &Client, name: &str) -> Result<Object, Setback> {
    let created: Object = client.json(Method::POST, CONFIG_MAPS, config_map(name, "", 0)).await?;
    Setback::unless(created.data.text == text(0), "another object").map(|()| created)
}

fn config_map(name: &str, version: &str, number: u64) -> String {
    let metadata = serde_json::json!({ "name": name, "resourceVersion": version });
    serde_json::json!({ "metadata": metadata, "data": { "text": text(number) } }).to_string()
}

fn text(number: u64) -> String {
    format!("{number:x<TEXT_BYTES$}")
}

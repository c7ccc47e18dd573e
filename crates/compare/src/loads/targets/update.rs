//! Updates as Kubernetes makes them: a compare and a put, while each node serves a watcher that
//! wants the previous values.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{LARGE_VALUE_BYTES, fill, prepared};
use crate::loads::driver::{self, Asks, LoadResult};
use crate::loads::series::Series;
use crate::plan::value::number_in;
use crate::wire::Setback;
use crate::wire::etcd::{Client, Watch};
use crate::wire::messages::{
    Compare, CreateRequest, Event, RangeRequest, RequestOp, TxnRequest, revision,
};

/// How long the watchers may take for the last events.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Between two looks whether they have them.
const LOOK: Duration = Duration::from_millis(5);

/// Each of the `clients` updates a key of its own. A watcher that misses an event counts as a
/// failure.
pub(super) async fn run(
    (clients, nodes): (Vec<Client>, &[Client]),
    next: &Rc<Cell<u64>>,
    counted: Duration,
    cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let keys = u64::try_from(clients.len())?;
    let series = Series { name: "update", keys, value_bytes: LARGE_VALUE_BYTES };
    let filled = prepared(fill(nodes.first().context("a cluster has nodes")?, series)).await?;
    let mut watchers = JoinSet::new();
    let mut positions = Vec::new();
    for node in nodes {
        let (key, range_end) = (series.key(0), series.end());
        let create = CreateRequest { key, range_end, start_revision: filled + 1, prev_kv: true };
        let position = Rc::new(Cell::new(filled));
        watchers.spawn_local(hear(prepared(node.watch(create)).await?, Rc::clone(&position)));
        positions.push(position);
    }
    let newest = Rc::new(Cell::new(filled));
    let updaters = clients.into_iter().zip(0..).map(|(client, index)| Updater {
        client,
        series,
        write: index,
        modified: filled,
        newest: Rc::clone(&newest),
    });
    let mut result = driver::run(updaters.collect(), next, counted, cpu).await?;
    let deadline = Instant::now() + TIMEOUT;
    let setback = loop {
        if let Some(ended) = watchers.try_join_next() {
            break ended.context("watch")?;
        }
        if positions.iter().all(|position| position.get() >= newest.get()) {
            return Ok(result);
        }
        if Instant::now() > deadline {
            break Setback::Lost("the last events did not arrive in time");
        }
        sleep(LOOK).await;
    };
    *result.seen.failed.entry(setback.why()).or_default() += 1;
    Ok(result)
}

struct Updater {
    client: Client,
    series: Series,
    /// The number of its last write in the series.
    write: u64,
    /// The revision of that write.
    modified: i64,
    /// The newest revision that any updater has made.
    newest: Rc<Cell<i64>>,
}

impl Asks for Updater {
    async fn ask(&mut self, _: u64) -> Result<(), Setback> {
        let put = self.series.put(self.write + self.series.keys);
        let read = RangeRequest { key: put.key.clone(), ..Default::default() };
        let request = TxnRequest {
            compare: vec![Compare::modified_in(put.key.clone(), self.modified)],
            failure: vec![RequestOp { range: Some(read), put: None }],
            ..TxnRequest::of([put])
        };
        let answer = self.client.txn(&request).await?;
        if answer.succeeded {
            self.write += self.series.keys;
            self.modified = revision(answer.header.as_ref());
            self.newest.set(self.newest.get().max(self.modified));
        } else if let Some(found) =
            answer.responses.first().and_then(|it| it.range.as_ref()?.kvs.first())
        {
            // An update whose answer was lost has taken effect.
            self.write = number_in(&found.value).unwrap_or(self.write);
            self.modified = found.mod_revision;
        }
        Setback::unless(answer.succeeded, "the compare failed")
    }

    fn hang_up(&mut self) {
        self.client.hang_up();
    }
}

/// Moves `position` to the revision of each event, until something is wrong.
async fn hear(mut watch: Watch, position: Rc<Cell<i64>>) -> Setback {
    loop {
        let checked = watch
            .next()
            .await
            .and_then(|message| message.events.iter().try_fold(position.get(), follows));
        match checked {
            Ok(revision) => position.set(revision),
            Err(setback) => return setback,
        }
    }
}

/// The revision of `event`, if it is the one after `position`. Nobody else writes meanwhile.
fn follows(position: i64, event: &Event) -> Result<i64, Setback> {
    let Event { kv: Some(new), prev_kv: Some(old) } = event else {
        return Err(Setback::Refused("an event without its previous value".to_owned()));
    };
    Setback::unless(new.mod_revision == position + 1, "an event is missing or repeated")?;
    let are_whole = [new, old].iter().all(|it| it.value.len() == LARGE_VALUE_BYTES);
    let is_older = old.key == new.key && number_in(&old.value) < number_in(&new.value);
    Setback::unless(are_whole && is_older, "an event has a wrong value")?;
    Ok(new.mod_revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::value::sized;
    use crate::wire::messages::KeyValue;

    #[test]
    fn an_event_must_be_the_next_one_and_have_the_previous_value() {
        let version = |number, mod_revision| {
            let value = sized(number, LARGE_VALUE_BYTES);
            Some(KeyValue { key: "k".into(), mod_revision, value })
        };
        let event = |prev_kv| Event { kv: version(2, 8), prev_kv };
        assert_eq!(follows(7, &event(version(1, 5))), Ok(8));
        assert!(follows(6, &event(version(1, 5))).is_err(), "one is missing");
        assert!(follows(8, &event(version(1, 5))).is_err(), "repeated");
        assert!(follows(7, &event(version(2, 8))).is_err(), "the new value twice");
        assert!(follows(7, &event(None)).is_err());
    }
}

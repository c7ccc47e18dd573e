//! Decides which node is asked when.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::{Answer, Call};
use crate::{Client, Result};

/// How long a node may take before the next one is asked as well.
const HEDGE: Duration = Duration::from_secs(1);

/// Asks each node once. A node that hangs looks like one that is slow, so the next one is asked as
/// soon as one fails or takes too long.
#[derive(Debug)]
#[must_use]
pub struct Turns<'c> {
    client: &'c Client,
    rest: VecDeque<usize>,
    open: FuturesUnordered<BoxFuture<'c, (usize, Result<Answer>)>>,
    timeout: Duration,
    began: Option<Instant>,
    hedge: Option<Duration>,
}

impl<'c> Turns<'c> {
    pub(super) fn new(client: &'c Client, nodes: VecDeque<usize>, timeout: Duration) -> Self {
        let share = timeout / u32::try_from(nodes.len()).unwrap_or(u32::MAX).max(1);
        let (open, hedge) = (FuturesUnordered::new(), Some(HEDGE.min(share)));
        Self { client, rest: nodes, open, timeout, began: None, hedge }
    }

    /// Asks the next node sooner. With `None`, each node has the whole timeout alone.
    pub fn hedge(self, hedge: Option<Duration>) -> Self {
        Self { hedge: hedge.min(self.hedge), ..self }
    }

    /// The next node that has answered or failed. `None` if all have.
    pub async fn next(&mut self, call: &Call) -> Option<(usize, Result<Answer>)> {
        let first = self.client.preferred_node();
        let mut waiting = Waiting { client: self.client, first, since: Some(Instant::now()) };
        let ended = self.wait(call).await;
        waiting.since.take();
        ended
    }

    async fn wait(&mut self, call: &Call) -> Option<(usize, Result<Answer>)> {
        loop {
            self.ask_one_more(call);
            let Some(hedge) = self.hedge.filter(|_| !self.rest.is_empty()) else {
                return self.open.next().await;
            };
            if let Ok(ended) = timeout(hedge, self.open.next()).await {
                return ended;
            }
        }
    }

    /// Asks no further node.
    pub(super) fn stop(&mut self) {
        self.rest.clear();
    }

    fn ask_one_more(&mut self, call: &Call) {
        let spent = self.began.filter(|_| self.hedge.is_some()).map(|began| began.elapsed());
        if spent.is_some_and(|spent| spent >= self.timeout) {
            self.stop();
        }
        let Some(node) = self.rest.pop_front() else { return };
        self.began.get_or_insert_with(Instant::now);
        let left = self.timeout.saturating_sub(spent.unwrap_or_default());
        let (client, call) = (self.client, call.clone());
        self.open.push(Box::pin(async move { (node, client.attempt(node, &call, left).await) }));
    }
}

/// A call that its caller may drop before it asks a second node, as in `select!`. The client adds
/// these times up, so that such calls leave a node that hangs too.
struct Waiting<'c> {
    client: &'c Client,
    first: usize,
    since: Option<Instant>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut choice = self.client.preferred.choice();
        let Some(since) = self.since.filter(|_| choice.node == self.first) else { return };
        choice.waited += since.elapsed();
        if choice.waited >= HEDGE {
            choice.waited = Duration::ZERO;
            drop(choice);
            self.client.avoid(self.first);
        }
    }
}

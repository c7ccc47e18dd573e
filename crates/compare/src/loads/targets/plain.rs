//! Loads of one request each: linearizable reads, puts and renewals. And no load at all.

use std::time::Duration;

use bytes::Bytes;

use super::LARGE_VALUE_BYTES;
use crate::loads::driver::Asks;
use crate::loads::series::Series;
use crate::plan::cell::VALUE_BYTES;
use crate::wire::Setback;
use crate::wire::etcd::{Client, Lease};
use crate::wire::messages::{PutRequest, RangeRequest};

const SMALL: Series = Series { name: "small", keys: 1000, value_bytes: VALUE_BYTES };
const LARGE: Series = Series { name: "large", keys: 2000, value_bytes: LARGE_VALUE_BYTES };

/// The puts go round, so that the store of the faster system does not grow larger.
const WRITTEN: Series = Series { name: "put", keys: 10_000, value_bytes: VALUE_BYTES };
const HUGE: Series = Series { name: "huge", keys: 20, value_bytes: 500_000 };

pub(super) const GETS: Reads = Reads { series: SMALL, keys: 1, is_paged: false };
pub(super) const RANGES: Reads = Reads { series: SMALL, keys: 5, is_paged: false };
pub(super) const PAGES: Reads = Reads { series: LARGE, keys: 500, is_paged: true };

/// What a reader asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reads {
    pub(super) series: Series,
    /// Keys in one answer.
    keys: u64,
    /// Whether a limit ends the answer, and not the end of the range.
    is_paged: bool,
}

pub(super) struct Reader {
    client: Client,
    reads: Reads,
}

pub(super) fn readers(clients: Vec<Client>, reads: Reads) -> Vec<Reader> {
    clients.into_iter().map(|client| Reader { client, reads }).collect()
}

impl Asks for Reader {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let Reads { series, keys, is_paged } = self.reads;
        let first = number % (series.keys / keys) * keys;
        let (request, count) = if is_paged {
            (series.page(first, keys), series.keys - first)
        } else {
            let range_end = if keys > 1 { series.key(first + keys) } else { Bytes::new() };
            (RangeRequest { key: series.key(first), range_end, ..Default::default() }, keys)
        };
        series.check(&self.client.range(&request).await?, first..first + keys, count)
    }

    fn hang_up(&mut self) {
        self.client.hang_up();
    }
}

pub(crate) struct Putter {
    series: Series,
    client: Client,
}

/// Callers that put small values.
pub(crate) fn putters(clients: Vec<Client>) -> Vec<Putter> {
    clients.into_iter().map(|client| Putter { series: WRITTEN, client }).collect()
}

/// Callers that put values of 500 KB.
pub(super) fn large_putters(clients: Vec<Client>) -> Vec<Putter> {
    clients.into_iter().map(|client| Putter { series: HUGE, client }).collect()
}

impl Asks for Putter {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let PutRequest { key, value } = self.series.put(number);
        self.client.put(key, value).await.map(drop)
    }

    fn hang_up(&mut self) {
        self.client.hang_up();
    }
}

impl Asks for Lease {
    async fn ask(&mut self, _: u64) -> Result<(), Setback> {
        self.renew().await
    }

    async fn leave(&mut self) {
        // Otherwise it expires.
        drop(self.revoke().await);
    }
}

/// Asks nothing. Each of its operations is a tenth of a second.
pub(super) struct Idler;

impl Asks for Idler {
    async fn ask(&mut self, _: u64) -> Result<(), Setback> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(())
    }
}

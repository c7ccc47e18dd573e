//! Loads of one request each: linearizable reads, and puts.

use bytes::Bytes;

use super::LARGE_VALUE_BYTES;
use crate::cell::VALUE_BYTES;
use crate::load::Asks;
use crate::series::Series;
use crate::wire::Setback;
use crate::wire::etcd::Client;
use crate::wire::messages::{PutRequest, RangeRequest};

const SMALL: Series = Series { name: "small", keys: 1000, value_bytes: VALUE_BYTES };
const LARGE: Series = Series { name: "large", keys: 2000, value_bytes: LARGE_VALUE_BYTES };

/// The puts go round, so that the store of the faster system does not grow larger.
const WRITTEN: Series = Series { name: "put", keys: 10_000, value_bytes: VALUE_BYTES };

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
    client: Client,
}

/// Callers that put small values.
pub(crate) fn putters(clients: Vec<Client>) -> Vec<Putter> {
    clients.into_iter().map(|client| Putter { client }).collect()
}

impl Asks for Putter {
    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let PutRequest { key, value } = WRITTEN.put(number);
        self.client.put(key, value).await.map(drop)
    }

    fn hang_up(&mut self) {
        self.client.hang_up();
    }
}

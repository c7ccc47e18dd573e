//! Numbered keys with a common prefix: how they are written, and how a page of them is checked.

use std::ops::Range;

use bytes::Bytes;

use crate::plan::store::BATCH_KEYS;
use crate::plan::value::{number_in, sized};
use crate::wire::Setback;
use crate::wire::messages::{PutRequest, RangeRequest, RangeResponse};

/// The keys `NAME/0000000000` and so on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Series {
    pub(crate) name: &'static str,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
}

impl Series {
    pub(crate) fn key(&self, index: u64) -> Bytes {
        format!("{}/{index:010}", self.name).into()
    }

    /// Above all its keys.
    pub(crate) fn end(&self) -> Bytes {
        self.key(self.keys)
    }

    /// The bytes of so many of its `values`.
    pub(crate) fn bytes_of(&self, values: u64) -> u64 {
        values.saturating_mul(u64::try_from(self.value_bytes).unwrap_or(u64::MAX))
    }

    /// Write `number`. The writes go through all keys, and then begin again with the first one.
    pub(crate) fn put(&self, number: u64) -> PutRequest {
        PutRequest { key: self.key(number % self.keys), value: sized(number, self.value_bytes) }
    }

    /// The numbers of the writes that fill it, for each transaction.
    pub(crate) fn batches(&self) -> impl Iterator<Item = Range<u64>> + use<> {
        let keys = self.keys;
        let firsts = (0..keys.div_ceil(BATCH_KEYS)).map(|batch| batch * BATCH_KEYS);
        firsts.map(move |first| first..keys.min(first + BATCH_KEYS))
    }

    /// Asks for at most `limit` of the keys from `first` on.
    pub(crate) fn page(&self, first: u64, limit: u64) -> RangeRequest {
        RangeRequest { key: self.key(first), range_end: self.end(), limit, ..Default::default() }
    }

    /// Checks that `answer` has the keys `expected` with whole values, and that it counts `count`
    /// keys in its range.
    pub(crate) fn check(
        &self,
        answer: &RangeResponse,
        expected: Range<u64>,
        count: u64,
    ) -> Result<(), Setback> {
        let keys = expected.end - expected.start;
        Setback::unless(u64::try_from(answer.kvs.len()) == Ok(keys), "too few or too many keys")?;
        Setback::unless(answer.count == count && answer.more == (count > keys), "a wrong count")?;
        for (found, index) in answer.kvs.iter().zip(expected) {
            Setback::unless(found.key == self.key(index), "a wrong key")?;
            let number = number_in(&found.value);
            let is_its = number.is_some_and(|number| number % self.keys == index);
            Setback::unless(is_its && found.value.len() == self.value_bytes, "a wrong value")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::messages::KeyValue;

    const SERIES: Series = Series { name: "s", keys: 250, value_bytes: 200 };

    #[test]
    fn the_batches_write_each_key_once() {
        assert_eq!(SERIES.batches().collect::<Vec<_>>(), [0..100, 100..200, 200..250]);
    }

    #[test]
    fn a_page_must_have_its_keys_with_their_values_and_the_count() {
        let found = |number| {
            let PutRequest { key, value } = SERIES.put(number);
            KeyValue { key, value, mod_revision: 1 }
        };
        let page =
            RangeResponse { header: None, kvs: vec![found(3), found(254)], more: true, count: 9 };
        let wrong = |change: fn(&mut RangeResponse)| {
            let mut page = page.clone();
            change(&mut page);
            SERIES.check(&page, 3..5, 9).err().map(Setback::why)
        };
        assert_eq!(wrong(|_| ()), None);
        assert_eq!(wrong(|it| it.kvs.truncate(1)).unwrap(), "too few or too many keys");
        assert_eq!(wrong(|it| it.more = false).unwrap(), "a wrong count");
        assert_eq!(wrong(|it| it.kvs.reverse()).unwrap(), "a wrong key");
        assert_eq!(wrong(|it| it.kvs[1].value.truncate(199)).unwrap(), "a wrong value");
        assert_eq!(wrong(|it| it.kvs[1].value = SERIES.put(3).value).unwrap(), "a wrong value");
    }
}

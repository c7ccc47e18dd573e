//! Estimates how much of the list each folder takes, for `paxosd top`.
//!
//! A list can have billions of values, and the index of names has no sizes. So a learner reads a
//! bounded sample of its values, and scales their sizes up.

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::resume::ListState;
use paxosd_core::types::Index;
use paxosd_survey::top::{PrefixRow, RowKind};
use tokio::time::{Instant, timeout_at};

use super::{CallError, LocalLearner};
use crate::activity::{folder_of_value, row_of_folder};

/// The maximum number of values in a sample.
const SAMPLE_VALUES_MAX: u64 = 1000;

/// A sample that ends early is used only if it has this many values.
const SAMPLE_VALUES_MIN: u64 = 100;

/// A folder gets a row of its own only if the sample has this many of its values. Among a million
/// small folders, a single hit would overstate a folder a thousand times.
const ROW_VALUES_MIN: u64 = 8;

/// A learner with a slow disk, or with large values, ends the sample after this time.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(1);

/// 2^64 divided by the golden ratio. Its multiples spread evenly however early a sample ends, and
/// they follow no period that the names in the list could have.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

impl LocalLearner {
    /// Returns rows for the report on the folder `prefix`, with the estimated size of their values
    /// in the list. Several rows can have the same name.
    ///
    /// # Errors
    /// When the learner does not serve reads.
    pub async fn estimate_list_sizes(&self, prefix: &str) -> Result<Vec<PrefixRow>, CallError> {
        let list = self.list_state()?;
        let learner = self.serving()?;
        let total = values_through(&list, list.end.previous());
        let deadline = Instant::now() + SAMPLE_TIME_MAX;
        let mut sample = Sample::default();
        for position in sample_positions(total) {
            let read = timeout_at(deadline, learner.stored_value_at(index_at(&list, position)));
            let Ok(value) = read.await else { break };
            // Retention may have deleted the value meanwhile.
            if let Some(Ok(value)) = value {
                sample.add(prefix, &value.value);
            }
        }
        Ok(sample.into_rows(total))
    }
}

/// The values that were read, by the row of the report to which they belong.
#[derive(Debug, Default)]
struct Sample {
    /// How many values were read, including those outside the report's folder.
    values: u64,
    rows: BTreeMap<(RowKind, String), Hits>,
}

/// The sampled values of one row.
#[derive(Debug, Default)]
struct Hits {
    values: u64,
    bytes: u64,
}

impl Sample {
    /// Adds a value in its `stored` form to the sample for a report on `prefix`.
    fn add(&mut self, prefix: &str, stored: &[u8]) {
        self.values += 1;
        let folder = folder_of_value(stored);
        if folder.starts_with(prefix)
            && let Some(row) = row_of_folder(prefix, folder)
        {
            let hits = self.rows.entry((row.kind, row.name)).or_default();
            hits.values += 1;
            hits.bytes += u64::try_from(stored.len()).unwrap_or_default();
        }
    }

    /// Scales the sample up to a list of `total` values. A sample that is too small gives no rows.
    fn into_rows(self, total: u64) -> Vec<PrefixRow> {
        let is_whole = self.values == total;
        // A short list is read in order, so a part of it would say nothing about the rest.
        if !is_whole && (total <= SAMPLE_VALUES_MAX || self.values < SAMPLE_VALUES_MIN) {
            return Vec::new();
        }
        let row = |((kind, name), hits): ((RowKind, String), Hits)| {
            let is_reliable = is_whole || hits.values >= ROW_VALUES_MIN;
            let row = if is_reliable { PrefixRow::new(kind, &name) } else { PrefixRow::default() };
            PrefixRow { event_bytes: Some(hits.bytes.saturating_mul(total) / self.values), ..row }
        };
        self.rows.into_iter().map(row).collect()
    }
}

/// Returns the positions to read among `total` values, counted from 0. A short list is read whole.
fn sample_positions(total: u64) -> impl Iterator<Item = u64> {
    (0..total.min(SAMPLE_VALUES_MAX)).map(move |number| {
        if total <= SAMPLE_VALUES_MAX {
            return number;
        }
        let fraction = u128::from(number.wrapping_mul(GOLDEN_STEP));
        u64::try_from((fraction * u128::from(total)) >> u64::BITS).unwrap_or_default()
    })
}

/// Returns how many values `list` has up to and including the index `newest`.
fn values_through(list: &ListState, newest: Index) -> u64 {
    list.gaps.values_between(list.oldest.previous(), newest)
}

/// Returns the index of the value at `position` in `list`. Restores can have skipped indices.
fn index_at(list: &ListState, position: u64) -> Index {
    let mut low = list.oldest;
    let mut high = list.end.previous();
    while low < high {
        let middle = low.plus(high.beyond(low) / 2);
        if values_through(list, middle) > position {
            high = middle;
        } else {
            low = middle.next();
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Named;
    use paxosd_core::paxos::state_machine::{Gap, Gaps};
    use paxosd_core::types::EpochDigest;

    use super::*;

    #[test]
    fn a_sample_finds_the_share_of_names_that_take_turns() {
        for period in [2, 3, 10] {
            let hits = sample_positions(6_000_000).filter(|position| position % period == 0);
            let hits = u64::try_from(hits.count()).unwrap();
            assert!(hits.abs_diff(SAMPLE_VALUES_MAX / period) <= 20, "{period}: {hits}");
        }
        assert_eq!(sample_positions(3).collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn rare_folders_get_no_row_and_a_small_sample_gives_no_estimate() {
        let rows = |sampled: u64, total| {
            let mut sample = Sample::default();
            for number in 0..sampled {
                let name = format!("carts/{}/", if number % 2 == 0 { 0 } else { number });
                sample.add("carts/", &Named::join(name.as_bytes(), b"1").unwrap());
            }
            let rows = sample.into_rows(total).into_iter();
            rows.filter(|row| row.kind != RowKind::Other).map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(rows(1000, 10_000_000), ["carts/0/"]);
        assert_eq!(rows(2, 2), ["carts/0/", "carts/1/"]);
        assert_eq!([rows(99, 10_000_000).len(), rows(500, 900).len()], [0, 0]);
    }

    #[test]
    fn positions_skip_deleted_values_and_the_gap_of_a_restore() {
        let mut gaps = Gaps::default();
        gaps.extend(Some(Gap { from: Index::new(7), until: Index::new(1000) }));
        let (oldest, end) = (Index::new(5), Index::new(1002));
        let list = ListState { history: EpochDigest(1), oldest, end, gaps };

        assert_eq!(values_through(&list, end.previous()), 4);
        assert_eq!(
            [0, 1, 2, 3].map(|position| index_at(&list, position).get()),
            [5, 6, 1000, 1001]
        );
    }
}

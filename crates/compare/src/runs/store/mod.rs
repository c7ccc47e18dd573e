//! What a large store costs in three processes of paxosd, and in three members of etcd.
//!
//! - `steps`: filling, reading, restarts, a wiped machine, a backup, a large deletion.
//! - `steady`: overwriting at a fixed rate, with compactions.

pub(crate) mod steady;
pub(crate) mod steps;

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde::Serialize;

use super::setup::{Setup, carry_out};
use crate::loads::series::Series;
use crate::options::Options;
use crate::plan::tables::PAIR;
use crate::results::store::Measured;
use crate::systems::Cluster;

/// What a key counts besides its value: its name, and 128 bytes for paxosd's bookkeeping.
const KEY_BYTES: u64 = 160;

fn series(options: &Options, keys: u64) -> Series {
    Series { name: "store", keys, value_bytes: options.value_bytes.into() }
}

/// The limit for `series` and so much history, with an eighth to spare. Under a higher one, the
/// history of a small store would be all that is measured.
fn max_bytes(series: Series, history_bytes: u64) -> u64 {
    let bytes = series.keys * (series.bytes_of(1) + KEY_BYTES) + history_bytes;
    bytes + bytes / 8
}

/// Runs `measure` on a new cluster of each system that `options` name.
fn in_turn<T: Serialize>(
    options: &Options,
    (series, history_bytes): (Series, u64),
    measure: &impl AsyncFn(&mut Cluster, &Setup) -> Result<T>,
) -> Result<Measured<T>> {
    let setup = Setup::new(options, &PAIR)?;
    let max_bytes = Some(max_bytes(series, history_bytes));
    let mut measured = Measured {
        conditions: setup.conditions.clone(),
        keys: series.keys,
        value_bytes: series.value_bytes,
        max_bytes,
        systems: BTreeMap::new(),
    };
    carry_out(async {
        for system in setup.systems.iter().copied() {
            println!("{}", system.title());
            let dir = setup.dir.join(system.id());
            let mut cluster =
                Cluster::start_large(system, &setup.programs, &dir, max_bytes).await?;
            let figures = measure(&mut cluster, &setup).await.with_context(|| {
                format!("measure {}; its logs:\n{}", system.title(), cluster.logs())
            })?;
            measured.systems.insert(system, figures);
            setup.save(&measured)?;
            cluster.stop().await?;
        }
        Ok(())
    })?;
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_has_room_for_the_keys_and_the_history() {
        let series = |keys| Series { name: "s", keys, value_bytes: 4096 };
        assert_eq!(max_bytes(series(1_000_000), 0), 4_788_000_000);
        assert_eq!(max_bytes(series(1000), 8_000_000), 13_788_000);
    }
}

//! The metrics of the key-value store's size, and of the disk and the memory of a node.

use std::sync::atomic::AtomicU64;

use paxosd_survey::capacity::{Capacity, Disk, KeyStore};
use prometheus_client::registry::Registry;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;

/// A gauge of the store: its name, its help text, and the function that computes its value.
type StoreGauge = (&'static str, &'static str, fn(&KeyStore) -> u64);

/// The gauges that describe the key-value store.
const STORE_GAUGES: [StoreGauge; 9] = [
    ("keys", "Keys in the store", |it| it.count),
    ("leases", "Leases in the store", |it| it.leases),
    ("keys_revision", "The newest revision", |it| it.revision),
    ("keys_compacted_revision", "The oldest revision in the history", |it| it.compacted_revision),
    ("keys_bytes", "Bytes of keys, values and leases", |it| it.bytes),
    ("keys_bytes_max", "The limit on bytes of keys, values and leases", |it| it.bytes_max),
    ("keys_history_bytes", "Bytes of the history", |it| it.history_bytes),
    ("keys_total_bytes_max", "The setting keys.max_bytes in force", |it| it.total_bytes_max),
    ("keys_full", "Whether the store refuses large writes", |it| it.is_full.into()),
];

/// The gauges of the store, the disk and the memory. They show 0 on a node that has no store, or no
/// disk.
#[derive(Debug, Clone, Default)]
pub struct CapacityGauges {
    /// One gauge for each entry of `STORE_GAUGES`, in the same order.
    store: [Gauge; STORE_GAUGES.len()],
    /// The free disk space, in bytes.
    disk_free_bytes: Gauge,
    /// The size of the disk, in bytes.
    disk_size_bytes: Gauge,
    /// The memory that the process may use, in bytes.
    memory: Gauge,
}

impl CapacityGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help, _), gauge) in STORE_GAUGES.into_iter().zip(&self.store) {
            registry.register(name, help, gauge.clone());
        }
        registry.register(
            "disk_free_bytes",
            "Free bytes of the disk",
            self.disk_free_bytes.clone(),
        );
        registry.register(
            "disk_size_bytes",
            "Used plus free bytes of the disk",
            self.disk_size_bytes.clone(),
        );
        registry.register("memory_bytes_max", "Memory that the node may use", self.memory.clone());
    }

    /// Sets the gauges of the store.
    pub fn set_store(&self, keys: &KeyStore) {
        for ((_, _, value), gauge) in STORE_GAUGES.into_iter().zip(&self.store) {
            gauge.set(value(keys));
        }
    }

    /// Sets the gauges of the disk and the memory.
    pub(crate) fn set_disk_and_memory(&self, disk: Disk, memory_bytes: u64) {
        self.disk_free_bytes.set(disk.free_bytes);
        self.disk_size_bytes.set(disk.size_bytes);
        self.memory.set(memory_bytes);
    }

    /// Returns the last measurement of the disk and the memory.
    pub(crate) fn disk_and_memory(&self) -> Capacity {
        let disk =
            Disk { free_bytes: self.disk_free_bytes.get(), size_bytes: self.disk_size_bytes.get() };
        Capacity {
            keys: None,
            disk: Some(disk).filter(|disk| disk.size_bytes > 0),
            memory_bytes: Some(self.memory.get()).filter(|bytes| *bytes > 0),
        }
    }
}

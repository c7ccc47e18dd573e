//! The list of values: writes, reads, events and retention.

mod complete_reads;
pub(crate) mod events;
mod line_order;
mod memory;
mod name_index;
mod resent_files;
pub(crate) mod resuming;
mod retention;
mod retries;
mod slow_readers;
mod streamed_writes;
pub(crate) mod value_files;
mod writes;

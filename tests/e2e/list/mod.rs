//! The list of values: writes, reads, events and retention.

pub(crate) mod events;
mod memory;
mod name_index;
pub(crate) mod resuming;
mod retention;
mod retries;
mod slow_readers;
mod streamed_writes;
pub(crate) mod value_files;
mod writes;

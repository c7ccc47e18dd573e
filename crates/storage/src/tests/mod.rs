//! Tests of the core's backup and journal formats that need this crate's fixtures or a real disk.

mod backup;
mod journal;

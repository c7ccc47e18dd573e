//! Tests of the core's formats that share the fixtures or need the disk of this folder.

mod backup;
mod journal;

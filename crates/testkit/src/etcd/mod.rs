//! A real etcd, and random requests to compare its responses with those of paxosd.

pub mod generator;
pub mod json;
pub mod server;

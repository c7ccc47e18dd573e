//! How nodes start, become ready and stop.

mod environment;
mod readiness;
mod shared_process;
mod starts_and_stops;

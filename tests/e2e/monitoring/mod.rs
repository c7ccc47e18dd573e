//! What an operator sees: status, diagnosis, alerts and measurements.

mod alerts;
mod bench;
mod cluster_status;
mod diagnosis;
mod long_operation;
mod slowness;
mod top;

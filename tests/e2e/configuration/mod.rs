//! Changes of the configuration file and of the members.

mod accepted_copy;
mod controller_report;
mod members;
mod recorded_edits;
mod reload;
mod typos;
mod verdicts;

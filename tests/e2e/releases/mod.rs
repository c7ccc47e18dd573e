//! Compatibility with the released versions: their stored data, and rolling upgrades.

mod format_max;
mod newer;
pub(crate) mod stored;
mod stored_callers;
mod stored_logs;
mod upgrade;

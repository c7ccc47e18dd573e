//! Compatibility with the released versions: their stored data, and rolling upgrades.

pub(crate) mod stored;
mod upgrade;

//! This machine: its processes, their files, and what the kernel says about them.

pub(crate) mod disk;
pub(crate) mod machine;
pub(crate) mod server;

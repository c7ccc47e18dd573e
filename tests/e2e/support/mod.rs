//! Helpers that the tests of several features share. This module has no tests.

pub(crate) mod raw;
pub(crate) mod released;
pub(crate) mod segment;

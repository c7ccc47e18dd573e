//! One slow or distant machine does not slow the others.
//!
//! These tests check who leads, who serves and what is sent, and never how long a call takes.
//! `cargo compare --slow-machines` measures the times.

mod leaders;
mod reads;
mod regions;
mod writes;

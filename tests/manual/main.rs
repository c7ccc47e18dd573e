//! Compares the manual and the messages with the code.

mod hints;
mod readme;
mod tables;

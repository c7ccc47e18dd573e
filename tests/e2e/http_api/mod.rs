//! The HTTP API: its routes, its limits, and its handling of bad input.

mod bad_input;
mod manual_ballots;
mod responses;
mod routes;
mod sizes;
mod strictness;
mod unruly_callers;

//! Tests the simulator from outside, and runs its fixed seeds.

mod cases;
mod check;
mod events;
mod histories;
mod judges;
mod model;
mod rollout;
mod seeds;
mod story;
mod straggler;
mod takeover;

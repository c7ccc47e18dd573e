//! Pins the exact bytes of every kind of frame.
//!
//! A round-trip test still passes if the encoder and the decoder change together, although nodes
//! of an older release would then misread the frames. So `pinned.txt` holds the bytes that version
//! 0.4.0 wrote for the messages in `samples.rs`, one frame on each line. Never change a line. For
//! a new message or field, add a sample; the failing test prints the line to add.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::KINDS;
use super::samples::samples;
use crate::paxos::codec::frame::{Parts, decode, encode};

#[test]
fn every_sample_is_encoded_as_its_pinned_bytes() {
    let pinned = pinned_frames();
    let mut differences = Vec::new();
    for (name, envelope) in samples() {
        let frame = encode(&envelope);
        assert_eq!(Parts::of(&envelope).joined(), frame, "{name}: the two encoders differ");
        if pinned.get(name.as_str()) != Some(&frame) {
            differences.push(format!("{name} {frame:x}"));
        }
    }
    assert!(differences.is_empty(), "not in pinned.txt:\n{}", differences.join("\n"));
}

#[test]
fn every_pinned_frame_is_decoded_as_its_sample() {
    let samples = samples();
    for (name, frame) in pinned_frames() {
        assert_eq!(decode(frame).as_ref(), Ok(&samples[name]), "{name}");
    }
}

#[test]
fn every_kind_of_frame_is_pinned() {
    let pinned_kinds: BTreeSet<u8> = pinned_frames().values().map(|frame| frame[1]).collect();
    assert_eq!(pinned_kinds, BTreeSet::from(KINDS.map(|(number, _)| number)));
}

/// Returns the frames of `pinned.txt`, by the names of their samples.
fn pinned_frames() -> BTreeMap<&'static str, Bytes> {
    let lines = include_str!("pinned.txt").lines().map(|line| line.split_once(' ').unwrap());
    lines.map(|(name, hex)| (name, from_hex(hex))).collect()
}

fn from_hex(hex: &str) -> Bytes {
    let offsets = (0..hex.len()).step_by(2);
    offsets.map(|offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap()).collect()
}

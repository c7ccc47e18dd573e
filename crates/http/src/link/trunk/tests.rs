//! Tests the order and the bytes of a trunk, without a socket.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use paxosd_core::paxos::codec::frame::Parts;
use proptest::collection::vec;
use proptest::prelude::*;

use super::outbox::Outbox;
use super::record::{FrameAssembler, Record, encode_u32, kind};
use super::{Checks, LINK_WINDOW_BYTES, TrunkOptions, window_cost};
use crate::budget::Budgets;

const ACCEPT: u8 = 0x14;
const HEARTBEAT: u8 = 0x21;
const CHOSEN: u8 = 0x4b;
const MIB: usize = 1 << 20;

#[test]
fn a_batch_crosses_once_for_an_acceptor_a_learner_and_a_resend() {
    for length in [2000, MIB] {
        let mut trunk = TestTrunk::new();
        for (link, kind) in [(0, ACCEPT), (1, CHOSEN), (0, ACCEPT)] {
            trunk.push(link, frame(kind, 7, length));
        }
        trunk.drain();
        assert_eq!(trunk.received, trunk.sent);
        assert!(trunk.bytes < length + 250, "{} bytes", trunk.bytes);
    }
}

#[test]
fn a_backlog_delays_no_heartbeat_and_no_other_link() {
    let mut trunk = TestTrunk::new();
    (0..3).for_each(|fill| trunk.push(0, frame(ACCEPT, fill, MIB)));
    trunk.write();
    trunk.push(0, frame(HEARTBEAT, 0, 0));
    trunk.push(1, frame(CHOSEN, 9, 10));
    trunk.push(2, frame(CHOSEN, 9, MIB));
    trunk.write();
    assert_eq!(trunk.received[&0], [frame(HEARTBEAT, 0, 0)]);
    assert_eq!(trunk.received[&1], trunk.sent[&1]);
    while !trunk.received.contains_key(&2) {
        assert!(trunk.write());
    }
    assert_eq!(trunk.received[&0].len(), 2, "long frames take turns");
}

#[test]
fn pieces_shrink_on_a_slow_link_and_grow_again() {
    let mut trunk = TestTrunk::new();
    trunk.push(0, frame(ACCEPT, 1, MIB));
    for (wait_ms, kib) in [(100, 4), (0, 128)] {
        while trunk.outbox.adapt_piece_size_to_wait(Duration::from_millis(wait_ms)).is_some() {}
        trunk.bytes = 0;
        trunk.write();
        assert_eq!(trunk.bytes >> 10, kib);
    }
    trunk.drain();
    assert_eq!(trunk.received, trunk.sent);
}

#[test]
fn a_stalled_role_gets_one_window_and_blocks_no_other() {
    let mut trunk = TestTrunk { stalled: Some(0), ..TestTrunk::new() };
    (0..20).for_each(|fill| trunk.push(u32::from(fill % 2), frame(ACCEPT, fill, MIB)));
    trunk.drain();
    assert_eq!((trunk.received[&0].len(), trunk.received[&1].len()), (LINK_WINDOW_BYTES / MIB, 10));
    assert!(trunk.outbox.is_window_full(0) && !trunk.outbox.is_window_full(1));
}

#[test]
fn a_link_that_ends_within_a_frame_disturbs_no_other() {
    let mut trunk = TestTrunk::new();
    (0..2).for_each(|link| trunk.push(link, frame(ACCEPT, 1, MIB)));
    trunk.write();
    trunk.outbox.close(0);
    trunk.drain();
    assert_eq!(trunk.received[&1], trunk.sent[&1]);
}

#[test]
fn a_piece_that_overruns_its_frame_is_not_read_into_it() {
    let (mut assembler, mut buffer) = (FrameAssembler::new(MIB), BytesMut::new());
    assembler.add(kind::BEGIN_LONG_FRAME, encode_u32(10).to_vec().into()).unwrap();
    Checks::All.put_head(&mut buffer, kind::PIECE, 0, &[&[0; 11]]);
    assert!(assembler.space_for_rest_of_piece(Checks::All, &mut buffer).is_none());
}

#[test]
fn each_flipped_bit_is_noticed_without_further_bytes() {
    let mut intact = BytesMut::new();
    Checks::All.put_record(&mut intact, kind::PIECE, 3, &[b"pay ", b"1000"]);
    for bit in 0..8 * intact.len() {
        let mut record = intact.clone();
        record[bit / 8] ^= 1 << (bit % 8);
        assert!(Checks::All.take_record(&mut record.clone()).is_err(), "bit {bit}");

        let (mut assembler, second_part) =
            (FrameAssembler::new(MIB), record.split_off(intact.len() - 5));
        assembler.add(kind::BEGIN_LONG_FRAME, encode_u32(8).to_vec().into()).unwrap();
        match assembler.space_for_rest_of_piece(Checks::All, &mut record) {
            Some(mut rest) => rest.put_slice(&second_part),
            None => record.put_slice(&second_part),
        }
        let taken = Checks::All.take_record(&mut record).map(Option::unwrap);
        assert!(taken.and_then(|it| assembler.add(it.kind, it.body)).is_err(), "bit {bit}");
    }
}

#[test]
fn repeated_heartbeats_take_one_byte_each_if_the_receiver_has_a_frame_cache() {
    for (has_frame_cache, bytes) in [(true, 1 + 3 + 4), (false, 3 * (14 + 16))] {
        let mut trunk = TestTrunk::with_frame_cache(has_frame_cache);
        for _ in 0..100 {
            trunk.bytes = 0;
            (0..3).for_each(|link| trunk.push(link, frame(HEARTBEAT, 0, 0)));
            trunk.drain();
        }
        assert_eq!(trunk.received, trunk.sent);
        assert_eq!(trunk.bytes, bytes);
    }
}

#[test]
fn a_busy_trunk_ignores_the_frame_cache_until_the_next_period() {
    let mut trunk = TestTrunk::new();
    let bytes_of_heartbeat = |trunk: &mut TestTrunk| {
        trunk.drain();
        trunk.bytes = 0;
        trunk.push(2, frame(HEARTBEAT, 0, 0));
        trunk.drain();
        trunk.bytes
    };
    bytes_of_heartbeat(&mut trunk);
    (0..100).for_each(|fill| trunk.push(2, frame(ACCEPT, fill, 10)));
    assert_eq!(bytes_of_heartbeat(&mut trunk), 14 + 16);
    trunk.outbox.begin_period();
    assert_eq!(bytes_of_heartbeat(&mut trunk), 1 + 1 + 4);
    assert_eq!(trunk.received, trunk.sent);
}

#[test]
fn a_flipped_bit_in_a_replay_is_noticed_when_the_next_records_have_arrived() {
    let mut intact = BytesMut::new();
    (0..4).for_each(|_| Checks::All.put_replay(&mut intact, &[3, 4, 5]));
    for bit in 0..8 * intact.len() / 4 {
        let mut records = intact.clone();
        records[bit / 8] ^= 1 << (bit % 8);
        assert!(Checks::All.take_record(&mut records).is_err(), "bit {bit}");
    }
}

#[test]
fn a_replay_is_taken_only_when_it_is_complete() {
    for checks in [Checks::KeepAlive, Checks::All] {
        let mut record = BytesMut::new();
        checks.put_replay(&mut record, &[7; 15]);
        for length in 0..record.len() {
            assert!(checks.take_record(&mut record[..length].into()).unwrap().is_none());
        }
        assert_eq!(checks.take_record(&mut record).unwrap().unwrap().body, [7; 15][..]);
        assert!(record.is_empty());
    }
}

#[test]
fn an_unknown_position_and_a_long_frame_for_the_cache_are_refused() {
    let mut assembler = FrameAssembler::new(MIB);
    assert!(assembler.add_to_cache(0, frame(ACCEPT, 0, 200)).is_err());
    assert!(assembler.replay(0).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn short_frames_arrive_in_order_while_the_frame_cache_is_replaced(
        steps in vec((0..3_u32, prop_oneof![0..3_u8, 0..200_u8], 0..40_u8), 0..1000),
    ) {
        let mut trunk = TestTrunk::new();
        for (link, fill, action) in steps {
            trunk.push(link, frame(fill, 0, 0));
            if action == 0 {
                trunk.outbox.begin_period();
                trunk.write();
            }
        }
        trunk.drain();
        prop_assert!(trunk.received == trunk.sent);
    }

    #[test]
    fn each_link_gets_its_frames_in_order(
        steps in vec((0..3_u32, 0..20_u8, 0..5_usize, any::<bool>()), 0..120),
    ) {
        let mut trunk = TestTrunk::new();
        for (link, fill, size, writes) in steps {
            trunk.push(link, frame(ACCEPT, fill, [0, 1024, 65_520, 131_056, 500_000][size]));
            if writes {
                trunk.write();
            }
        }
        trunk.drain();
        prop_assert!(trunk.received == trunk.sent);
    }

    #[test]
    fn no_records_give_a_frame_above_the_limit(
        records in vec((5..11_u8, 0..40_u32, 0..30_usize), 0..200),
    ) {
        let mut assembler = FrameAssembler::new(20);
        for (kind, number, more) in records {
            let body = [&number.to_le_bytes()[..], &vec![0; more]].concat();
            let frame = assembler.add(kind, body.into()).unwrap_or_default();
            prop_assert!(frame.unwrap_or_default().bytes() <= 20);
        }
    }
}

/// Returns a frame with an empty message body, and a payload of `length` times the byte `fill`.
fn frame(kind: u8, fill: u8, length: usize) -> Bytes {
    [&[1, kind][..], &[0; 14], &vec![fill; length]].concat().into()
}

/// Simulates both ends of a trunk with three links.
struct TestTrunk {
    outbox: Outbox,
    assembler: FrameAssembler,
    /// The link whose receiving role never returns credit.
    stalled: Option<u32>,
    sent: BTreeMap<u32, Vec<Bytes>>,
    received: BTreeMap<u32, Vec<Bytes>>,
    bytes: usize,
}

impl TestTrunk {
    fn new() -> Self {
        Self::with_frame_cache(true)
    }

    fn with_frame_cache(has_frame_cache: bool) -> Self {
        let mut outbox = Outbox::new(TrunkOptions { checks: Checks::All, has_frame_cache });
        let budget = Budgets::of_process().outbound_frames.create();
        (0..3).for_each(|link| outbox.open(link, None, &budget));
        let (sent, received) = Default::default();
        Self {
            outbox,
            assembler: FrameAssembler::new(2 * MIB),
            stalled: None,
            sent,
            received,
            bytes: 0,
        }
    }

    fn push(&mut self, link: u32, frame: Bytes) {
        // Link 2 sends its frames without a separate shared payload.
        let at = if link == 2 { frame.len() } else { 16 };
        let parts = Parts { head: frame.slice(..at), shared: frame.slice(at..) };
        assert!(self.outbox.push(link, parts, usize::MAX));
        self.sent.entry(link).or_default().push(frame);
    }

    /// Transfers one write from the outbox to the assembler. Returns whether there was anything to
    /// write.
    fn write(&mut self) -> bool {
        let mut out = BytesMut::new();
        let piece = self.outbox.encode_next_write(&mut out);
        let length = out.len() + piece.len();
        // Split the piece, to simulate a read that ends within it or after it.
        let (first_part, second_part) = piece.split_at(piece.len().min(self.bytes % 200_000));
        out.put_slice(first_part);
        self.receive(&mut out);
        if let Some(mut rest) = self.assembler.space_for_rest_of_piece(Checks::All, &mut out) {
            assert_eq!(rest.remaining_mut(), second_part.len());
            rest.put_slice(second_part);
        }
        self.receive(&mut out);
        self.bytes += length;
        length > 0
    }

    fn receive(&mut self, buffer: &mut BytesMut) {
        while let Some(Record { kind, link, body }) = Checks::All.take_record(buffer).unwrap() {
            let frames = match kind {
                kind::CLOSE => Vec::new(),
                kind::FRAME_TO_CACHE => {
                    vec![(link, self.assembler.add_to_cache(link, body).unwrap())]
                }
                kind::REPLAY => body.iter().map(|at| self.assembler.replay(*at).unwrap()).collect(),
                _ => Vec::from_iter(self.assembler.add(kind, body).unwrap().map(|it| (link, it))),
            };
            for (link, frame) in frames {
                self.outbox.add_window_credit(
                    link,
                    if self.stalled == Some(link) { 0 } else { window_cost(&frame) },
                );
                self.received.entry(link).or_default().push(frame.joined());
            }
        }
    }

    fn drain(&mut self) {
        while self.write() {}
    }
}

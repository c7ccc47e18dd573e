//! Segment files of journals, for tests that fill or damage them.

use paxosd::config::Config;

/// The mark at the end of each file, which is none of its segment.
const END: &str = "PXSEGEND";

/// The bytes from the first one to the last that was written.
pub(crate) fn written(file: &[u8]) -> usize {
    let end = file.len() - END.len();
    file[..end].iter().rposition(|byte| *byte != 0).unwrap() + 1
}

/// Sets segments of `bytes`, and what has to fit into one: values of 64 KiB at most.
pub(crate) fn with_segments_of(config: &mut Config, bytes: usize) {
    config.limits.value_bytes = 64 << 10;
    config.limits.request_bytes = bytes / 2;
    config.limits.request_values = 100;
    config.limits.frame_bytes_max = bytes;
    config.proposer.batch_bytes_max = 64 << 10;
    config.acceptor.promise_page_bytes = bytes / 2;
    config.acceptor.turn_bytes_max = bytes;
    config.journal.segment_bytes = u64::try_from(bytes).unwrap();
}

/// A value with an empty batch of segment 1000 at each of the eight alignments.
pub(crate) fn like_batches() -> Vec<u8> {
    let fields = [1 << 32, 1000, 1, 1].map(u64::to_le_bytes).concat();
    let checksum = crc32c::crc32c(&fields).to_le_bytes();
    [&b"\xffPX\xfe"[..], &checksum, &fields, b"-"].concat().repeat(8)
}

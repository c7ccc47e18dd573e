//! Decodes a checkpoint on several threads, to shorten the start of a learner with many keys.
//!
//! A checkpoint is a sequence of protobuf fields. The decoder threads take turns reading one field
//! from the file, and decode their fields in parallel. The calling thread consumes the decoded
//! fields in file order.

use std::io::{self, Read};
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;

use parking_lot::Mutex;
use paxosd_core::paxos::log_file::{Field, Unreadable};

use super::checkpoint::READ_CHUNK_BYTES;

/// Maximum number of decoder threads. More would only wait for the single consuming thread.
const DECODER_THREADS_MAX: usize = 4;

/// Maximum number of fields, per decoder thread, that may be queued for the consumer.
const QUEUED_FIELDS_PER_THREAD_MAX: usize = 4;

/// A channel that yields one protobuf field of the checkpoint, as soon as a decoder thread has
/// decoded it.
type PendingField = Receiver<Result<Field, Unreadable>>;

/// Decodes the fields in the rest of `file` and passes them to `take` in order, stopping at the
/// first field that cannot be decoded or that `take` rejects.
///
/// Returns the CRC32C of all remaining bytes of `file`, and whether every field was consumed.
pub(super) fn decode_in_parallel(
    file: impl Read + Send,
    mut take: impl FnMut(Field) -> Result<(), Unreadable>,
) -> io::Result<(u32, bool)> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get).min(DECODER_THREADS_MAX);
    let source = Mutex::new(SharedFile { file, lookahead: Vec::new(), crc: 0 });
    let all_consumed = thread::scope(|scope| {
        // The decoder threads exit once the receiver is dropped, even by a panic in `take`.
        let (to_consumer, in_order) = mpsc::sync_channel(threads * QUEUED_FIELDS_PER_THREAD_MAX);
        let start = |to_consumer| {
            let builder = thread::Builder::new().name("checkpoint".into());
            let source = &source;
            builder.spawn_scoped(scope, move || run_decoder_thread(source, &to_consumer))
        };
        let decoders: io::Result<Vec<_>> =
            vec![to_consumer; threads].into_iter().map(start).collect();
        let decoders = decoders?;
        let taken =
            in_order.into_iter().try_for_each(|pending| take(pending.recv().or(Err(Unreadable))??));
        for decoder in decoders {
            decoder.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        }
        io::Result::Ok(taken.is_ok())
    })?;
    // If a field could not be decoded, still read the rest of the file, to complete the checksum.
    // The caller can then tell a damaged file from an intact one that this version cannot decode.
    let mut source = source.into_inner();
    while source.read_up_to_length(&mut Vec::new(), READ_CHUNK_BYTES)? > 0 {}
    Ok((source.crc, all_consumed))
}

/// Runs one decoder thread, until the file ends or the consumer stops receiving.
fn run_decoder_thread(
    source: &Mutex<SharedFile<impl Read>>,
    to_consumer: &SyncSender<PendingField>,
) -> io::Result<()> {
    loop {
        let (reply, pending) = mpsc::sync_channel(1);
        let mut source = source.lock();
        let bytes = source.next_field()?;
        // Queue the receiver while holding the lock, so that the consumer sees the fields in file
        // order. The slow decoding happens after the lock is released.
        if bytes.is_empty() || to_consumer.send(pending).is_err() {
            return Ok(());
        }
        drop(source);
        drop(reply.send(Field::decode(bytes.into())));
    }
}

/// The checkpoint file, which the decoder threads take turns reading.
struct SharedFile<R> {
    file: R,
    /// Bytes that were read past the end of the previous field.
    lookahead: Vec<u8>,
    /// The CRC32C of all bytes read so far.
    crc: u32,
}

impl<R: Read> SharedFile<R> {
    /// Returns the bytes of the next field, or an empty buffer at the end of the file. If the
    /// field's header is invalid, returns the bytes read so far, which then fail to decode.
    fn next_field(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.lookahead);
        self.read_up_to_length(&mut bytes, Field::HEAD_BYTES_MAX)?;
        let length = Field::length(&bytes).unwrap_or(bytes.len());
        self.read_up_to_length(&mut bytes, length)?;
        self.lookahead = bytes.split_off(length.min(bytes.len()));
        Ok(bytes)
    }

    /// Appends to `bytes` until it has `length` bytes or the file ends. Returns the number of bytes
    /// appended.
    fn read_up_to_length(&mut self, bytes: &mut Vec<u8>, length: usize) -> io::Result<usize> {
        let old_length = bytes.len();
        let missing = length.saturating_sub(bytes.len());
        // A damaged header can claim any length, so limit how much is allocated up front.
        bytes.reserve_exact(missing.min(4 * READ_CHUNK_BYTES));
        let limit = u64::try_from(missing).unwrap_or(u64::MAX);
        let count = (&mut self.file).take(limit).read_to_end(bytes)?;
        self.crc = crc32c::crc32c_append(self.crc, bytes.split_at(old_length).1);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::panic::catch_unwind;

    use paxosd_core::paxos::log_file::Decoder;

    use super::*;

    /// A field with the number 1 and no contents.
    const EMPTY_FIELD: [u8; 2] = [1 << 3 | 2, 0];

    #[test]
    fn fields_of_any_length_arrive_in_order() {
        let fields = (0..300_usize).map(|number| {
            let mut field = Vec::new();
            let contents = vec![u8::try_from(number % 251).unwrap(); number.pow(2) % 5000];
            prost::encoding::bytes::encode(1, &contents, &mut field);
            field
        });
        let fields = fields.collect::<Vec<_>>();
        let mut taken = Vec::new();
        let take = |field| {
            taken.push(format!("{field:?}"));
            Ok(())
        };
        let bytes = fields.concat();
        assert_eq!(decode_in_parallel(&bytes[..], take).unwrap(), (crc32c::crc32c(&bytes), true));
        let decoded = fields.into_iter().map(|bytes| Field::decode(bytes.into()).unwrap());
        assert!(decoded.map(|field| format!("{field:?}")).eq(taken));
    }

    #[test]
    fn the_checksum_covers_what_follows_an_unreadable_field() {
        let huge_length = [EMPTY_FIELD[0], 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
        for bad in [&[0][..], &huge_length] {
            let bytes = [&EMPTY_FIELD[..], bad, &vec![7; 3 * READ_CHUNK_BYTES]].concat();
            let mut state = Decoder::without_digest();
            let read = decode_in_parallel(&bytes[..], |field| state.add_field(field));
            assert_eq!(read.unwrap(), (crc32c::crc32c(&bytes), false));
        }
    }

    #[test]
    fn an_error_of_the_disk_is_returned() {
        let unreadable = File::open(env!("CARGO_MANIFEST_DIR")).unwrap();
        let error = decode_in_parallel(EMPTY_FIELD.chain(unreadable), |_| Ok(())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
    }

    #[test]
    fn a_panic_of_the_consumer_stops_the_threads() {
        let fields = || io::repeat(EMPTY_FIELD[0]);
        assert!(catch_unwind(|| decode_in_parallel(fields(), |_| panic!("on purpose"))).is_err());
    }
}

//! Reads a long file on a second thread, while the first one decodes it.

use std::io::{self, Read};
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread;

use super::checkpoint::READ_BYTES;

/// So many buffers go round between the two threads.
const BUFFERS: usize = 4;

/// Passes the rest of `file` to `take` in parts, and returns its checksum.
pub(super) fn read_ahead(
    mut file: impl Read + Send,
    mut take: impl FnMut(&[u8]),
) -> io::Result<u32> {
    let (to_taker, filled) = mpsc::sync_channel(BUFFERS);
    let (to_reader, emptied) = mpsc::sync_channel(BUFFERS);
    let read = move || {
        let (mut sum, bytes_max) = (0, u64::try_from(READ_BYTES).unwrap_or(u64::MAX));
        for mut part in (0..BUFFERS).map(|_| Vec::with_capacity(READ_BYTES)).chain(emptied) {
            part.clear();
            (&mut file).take(bytes_max).read_to_end(&mut part)?;
            sum = crc32c::crc32c_append(sum, &part);
            if part.is_empty() || to_taker.send(part).is_err() {
                break;
            }
        }
        Ok(sum)
    };
    // The channels move in, so a panic of `take` closes them, and the reader ends.
    thread::scope(move |scope| {
        let reader = thread::Builder::new().name("checkpoint".into()).spawn_scoped(scope, read)?;
        for part in filled {
            take(&part);
            drop(to_reader.send(part));
        }
        reader.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn all_bytes_arrive_in_order_although_the_buffers_are_used_again() {
        let bytes: Vec<u8> = (0..=250).cycle().take(2 * BUFFERS * READ_BYTES + 7).collect();
        let mut taken = Vec::new();
        let sum = read_ahead(&bytes[..], |part| taken.extend_from_slice(part)).unwrap();
        assert!(taken == bytes);
        assert_eq!(sum, crc32c::crc32c(&bytes));
    }

    #[test]
    fn an_error_of_the_disk_is_returned() {
        let unreadable = File::open(env!("CARGO_MANIFEST_DIR")).unwrap();
        let error = read_ahead(b"sound".chain(unreadable), |_| {}).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
    }

    #[test]
    fn a_panic_of_the_taker_ends_the_reader() {
        assert!(catch_unwind(|| read_ahead(io::repeat(1), |_| panic!("on purpose"))).is_err());
    }
}

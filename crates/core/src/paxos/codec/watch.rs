//! Encodes and decodes the messages with which a client node subscribes to watch events at a
//! learner, and receives them. They use the format of the `kv` module, and exist from format
//! version 7 on.

use bytes::{BufMut, Bytes};

use super::command::DecodeError;
use super::kv::{Encodable, Input, decode, encode, encode_enums, encode_structs, messages};
use crate::watch::{Charge, FromHub, Match, Outline, Piece, StreamId, ToHub, WatchId};

messages! { ToHub FromHub }

encode_structs! {
    StreamId { 0 }
    WatchId { stream, number }
    Match { event, watches }
    Charge { stream, bytes }
    Outline { event, value_len, is_text, previous_len }
}

encode_enums! {
    ToHub {
        1 = Create { id, watch, from }, 2 = Cancel(id), 3 = Close(stream),
        4 = Credit(stream, bytes), 5 = Reclaim(stream, bytes), 6 = AskProgress(stream, floor)
    }
    FromHub {
        1 = Confirmed(revision), 2 = Announced(revision), 3 = Created(id, revision),
        4 = Current(id, next), 5 = Behind(id, next), 6 = Compacted { id, revision, oldest },
        7 = Events { matches, charges }, 8 = Piece { id, piece, charge },
        9 = Returned(stream, bytes), 10 = Progress(stream, revision)
    }
    Piece {
        1 = Begin { revision, encoded_len }, 2 = Events(events), 3 = Outline(outline),
        4 = Value(bytes), 5 = End
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::kv::{Entry, Event, Key, KeyRange, Watch};
    use crate::types::Revision;

    const STREAM: StreamId = StreamId(1);
    const ID: WatchId = WatchId { stream: STREAM, number: 2 };
    const REVISION: Revision = Revision::new(3);

    #[test]
    fn every_message_to_a_hub_is_decoded_whole_or_not_at_all() {
        let watch = Watch::of(KeyRange::prefix("a".into()));
        round_trips(&[
            ToHub::Create { id: ID, watch, from: Some(REVISION) },
            ToHub::Cancel(ID),
            ToHub::Close(STREAM),
            ToHub::Credit(STREAM, 4),
            ToHub::Reclaim(STREAM, 4),
            ToHub::AskProgress(STREAM, REVISION),
        ]);
    }

    #[test]
    fn every_message_of_a_hub_is_decoded_whole_or_not_at_all() {
        let event = Event { entry: Entry::deletion(Key::new(b"a"), REVISION), previous: None };
        let piece = |piece| FromHub::Piece { id: ID, piece, charge: 4 };
        round_trips(&[
            FromHub::Confirmed(REVISION),
            FromHub::Announced(REVISION),
            FromHub::Created(ID, REVISION),
            FromHub::Current(ID, REVISION),
            FromHub::Behind(ID, REVISION),
            FromHub::Compacted { id: ID, revision: REVISION, oldest: Revision::FIRST },
            FromHub::Events {
                matches: vec![Match { event: event.clone(), watches: vec![ID] }],
                charges: vec![Charge { stream: STREAM, bytes: 4 }],
            },
            piece(Piece::Begin { revision: REVISION, encoded_len: 5 }),
            piece(Piece::Events(vec![event.clone()])),
            piece(Piece::Outline(Outline { event, value_len: 6, is_text: true, previous_len: 7 })),
            piece(Piece::Value("value".into())),
            piece(Piece::End),
            FromHub::Returned(STREAM, 4),
            FromHub::Progress(STREAM, REVISION),
        ]);
    }

    #[test]
    fn a_message_is_its_number_and_then_its_fields() {
        let bytes = [&[4][..], &1_u64.to_le_bytes(), &9_u64.to_le_bytes()].concat();
        assert_eq!(ToHub::Credit(STREAM, 9).to_bytes(), bytes);
        assert_eq!(ToHub::decode(vec![7].into()), Err(DecodeError::Keys));
    }

    fn round_trips<T: Encodable + Debug + PartialEq>(messages: &[T]) {
        for message in messages {
            let bytes = encode(message);
            assert_eq!(bytes.len(), message.encoded_size());
            assert_eq!(decode::<T>(bytes.clone()).as_ref(), Ok(message));
            assert!((0..bytes.len()).all(|end| decode::<T>(bytes.slice(..end)).is_err()));
        }
    }
}

//! Encodes and decodes the requests, results and snapshots of the key-value store.
//!
//! | type | encoding |
//! |---|---|
//! | integer | fixed width, little-endian |
//! | `bool` | one byte: 0 or 1 |
//! | key, value | the length (4 bytes), then the bytes |
//! | `Vec` | the number of items (4 bytes), then the items |
//! | `Option` | a `bool` that says whether the value follows |
//! | struct | its fields, in the order given to `encode_structs!` |
//! | enum | the variant's number in `encode_enums!` (1 byte), then its fields |
//!
//! Nothing is optional or skipped, so each value has exactly one encoding. Neither the numbers nor
//! the order of the fields may ever change.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::command::{DecodeError, WITH_EXTRAS_REQUEST_CODE};
use crate::kv::{
    Attach, Beginning, Compare, Content, Delete, DeleteResult, Entry, Event, Events, Extras, Grant,
    Head, Key, KeyRange, LeaseId, LeaseState, LeaseStatus, Limits, Lookup, LookupContent,
    LookupResult, Once, Op, OpResult, Piece, Put, Quota, Range, RangeResult, Receipt, Refusal,
    Relation, Request, RequestResult, Restoring, Sort, SortBy, Store, Target, Tick, Txn, TxnLimits,
    TxnResult, Watch, Window,
};
use crate::types::{IdempotencyKey, Index, Revision};

/// The maximum nesting depth of transactions, which bounds the decoder's recursion. The validation
/// of a transaction allows no more either.
const NESTING_DEPTH_MAX: u32 = 128;

/// Marks an encoded [`Extras`] in which some of the values to append have names. The byte follows
/// those values. A binary of format version 9 expects 0 or 1 at that position, and so refuses the
/// request. This binary refuses it too while the cluster is at version 9, so all learners agree.
const NAMED_VALUES_MARKER: u8 = 2;

/// The state of the decoder: the remaining bytes, and the current nesting depth.
#[derive(Debug)]
pub(super) struct Input {
    bytes: Bytes,
    depth: u32,
}

impl Input {
    /// Decodes one value from the front of the remaining bytes.
    pub(super) fn take<T: Encodable>(&mut self) -> Result<T, DecodeError> {
        T::take(self)
    }

    pub(super) fn take_bytes(&mut self, count: usize) -> Result<Bytes, DecodeError> {
        match count.checked_sub(self.bytes.len()) {
            None | Some(0) => Ok(self.bytes.split_to(count)),
            Some(missing) => Err(DecodeError::Truncated(missing)),
        }
    }

    pub(super) fn take_array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let missing = || DecodeError::Truncated(N - self.bytes.len());
        let array = *self.bytes.first_chunk().ok_or_else(missing)?;
        self.bytes.advance(N);
        Ok(array)
    }

    /// Runs `take` one nesting level deeper. Fails at [`NESTING_DEPTH_MAX`], so that malformed
    /// input cannot overflow the stack.
    fn take_nested<T>(
        &mut self,
        take: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        if self.depth == NESTING_DEPTH_MAX {
            return Err(DecodeError::Keys);
        }
        self.depth += 1;
        let taken = take(self)?;
        self.depth -= 1;
        Ok(taken)
    }
}

/// A type with an encoding in this module's format.
pub(super) trait Encodable: Sized {
    /// Returns the exact length of the encoding, in bytes.
    fn encoded_size(&self) -> usize;

    /// Appends the encoding to `out`.
    fn put(&self, out: &mut impl BufMut);

    /// Decodes one value from the front of the input.
    fn take(from: &mut Input) -> Result<Self, DecodeError>;
}

pub(super) fn encode(value: &impl Encodable) -> Bytes {
    let mut out = BytesMut::with_capacity(value.encoded_size());
    value.put(&mut out);
    out.freeze()
}

pub(super) fn decode<T: Encodable>(bytes: Bytes) -> Result<T, DecodeError> {
    let (value, rest) = decode_front(bytes)?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::Trailing(rest.len())) }
}

/// Decodes one value from the front of `bytes`, and also returns the bytes after it.
pub(super) fn decode_front<T: Encodable>(bytes: Bytes) -> Result<(T, Bytes), DecodeError> {
    let mut input = Input { bytes, depth: 0 };
    Ok((input.take()?, input.bytes))
}

/// Gives each type public `to_bytes` and `decode` functions.
macro_rules! messages {
    ($($type:ty)*) => {$(
        impl $type {
            /// Returns the encoded message.
            #[must_use]
            pub fn to_bytes(&self) -> Bytes {
                encode(self)
            }

            /// Decodes a message. Keys and values of a request share the memory of `bytes`.
            ///
            /// # Errors
            /// If `bytes` is not exactly one of this type.
            pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
                decode(bytes)
            }
        }
    )*};
}

messages! { Request RequestResult Lookup LookupResult Watch }

impl Txn {
    pub(crate) fn to_bytes(&self) -> Bytes {
        encode(self)
    }
}

impl Extras {
    pub(crate) fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    /// Decodes only the `Extras` of an encoded `request` (its values to append, its condition on
    /// the list of values, and its idempotency key), and skips its transaction. `request` must be a
    /// slice of `bytes`. Returns `None` if the request has no `Extras`, or is malformed.
    #[must_use]
    pub fn of_encoded(bytes: &Bytes, request: &[u8]) -> Option<Self> {
        let [WITH_EXTRAS_REQUEST_CODE, rest @ ..] = request else { return None };
        Input { bytes: bytes.slice_ref(rest), depth: 0 }.take().ok()
    }
}

impl Store {
    /// Encodes the complete store.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        encode(&self.pieces().collect::<Vec<Piece>>())
    }

    /// Restores a store from [`Store::to_bytes`].
    ///
    /// # Errors
    /// If `bytes` is not exactly one store.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Self::from_pieces(decode::<Vec<Piece>>(bytes)?.into_iter())
    }

    /// Restores a store from the single-piece encoding that binaries of format version 5 wrote.
    pub(in crate::paxos) fn decode_whole(bytes: Bytes) -> Result<Self, DecodeError> {
        let LegacyStore { beginning, leases, oldest, changes } = decode(bytes)?;
        let first = [Piece::Beginning(beginning), Piece::Leases(leases), Piece::Entries(oldest)];
        Self::from_pieces(first.into_iter().chain(changes.into_iter().map(Piece::Entries)))
    }

    /// Rebuilds a store from the pieces of its snapshot.
    fn from_pieces(mut pieces: impl Iterator<Item = Piece>) -> Result<Self, DecodeError> {
        let mut store =
            pieces.next().as_ref().and_then(Restoring::begin).ok_or(DecodeError::Keys)?;
        pieces.try_for_each(|piece| store.add(piece)).ok_or(DecodeError::Keys)?;
        store.finish().ok_or(DecodeError::Keys)
    }
}

/// A key-value store as binaries of format version 5 encoded it: in one piece.
struct LegacyStore {
    /// The store's revisions, limits and lease clock.
    beginning: Beginning,
    /// All leases, with their deadlines.
    leases: Vec<LeaseState>,
    /// The version that each key had before the first revision of the history.
    oldest: Vec<Entry>,
    /// The versions and deletions that each revision of the history wrote, in order.
    changes: Vec<Vec<Entry>>,
}

impl Piece {
    pub(in crate::paxos) fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    pub(in crate::paxos) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

/// Implements [`Encodable`] for structs. A struct is encoded as its fields, in the listed order.
/// The fields of a tuple struct are listed by their numbers.
macro_rules! encode_structs {
    ($($type:ident { $($field:tt),* })*) => {$(
        impl Encodable for $type {
            fn encoded_size(&self) -> usize {
                0 $(+ self.$field.encoded_size())*
            }

            fn put(&self, out: &mut impl BufMut) {
                $(self.$field.put(out);)*
            }

            fn take(from: &mut Input) -> Result<Self, DecodeError> {
                Ok(Self { $($field: from.take()?),* })
            }
        }
    )*};
}

/// Implements [`Encodable`] for enums. A variant is encoded as its listed number (1 byte), followed
/// by its fields.
macro_rules! encode_enums {
    ($($type:ident {
        $($number:literal = $variant:ident $(($($field:ident),*))? $({ $($named:ident),* })?),*
    })*) => {$(
        impl Encodable for $type {
            fn encoded_size(&self) -> usize {
                match self {
                    $(Self::$variant $(($($field),*))? $({ $($named),* })? => {
                        1 $($(+ $field.encoded_size())*)? $($(+ $named.encoded_size())*)?
                    })*
                }
            }

            fn put(&self, out: &mut impl BufMut) {
                match self {
                    $(Self::$variant $(($($field),*))? $({ $($named),* })? => {
                        out.put_u8($number);
                        $($($field.put(out);)*)?
                        $($($named.put(out);)*)?
                    })*
                }
            }

            fn take(from: &mut Input) -> Result<Self, DecodeError> {
                match from.take::<u8>()? {
                    $($number => {
                        $($(let $field = from.take()?;)*)?
                        Ok(Self::$variant $(($($field),*))? $({ $($named: from.take()?),* })?)
                    })*
                    _ => Err(DecodeError::Keys),
                }
            }
        }
    )*};
}

pub(super) use {encode_enums, encode_structs, messages};

encode_structs! {
    Compare { keys, relation, target }
    Put { key, value, lease, returns_previous }
    Delete { keys, returns_previous }
    Grant { lease, ttl }
    Range { keys, at, limit, sort, modified, created, content }
    Window { first, last }
    Sort { by, is_descending }
    Tick { after, clock, reading_us }
    Limits { bytes, history_revisions, history_bytes }
    Quota { max_bytes, history_ms }
    TxnLimits { operations, answer_bytes }
    RangeResult { entries, has_more, count }
    DeleteResult { count, previous }
    Head { created, modified, version, lease }
    LeaseStatus { ttl, left, keys }
    LookupResult { revision, compacted, content }
    Watch { keys, puts, deletions, with_previous }
    Event { entry, previous }
    Events { events, next, through }
    LeaseState { id, ttl, ends_us, begins }
    Beginning { revision, compacted, limits, time_us, ticks, last_tick }
    LegacyStore { beginning, leases, oldest, changes }
    Once { key, digest }
    Receipt { succeeded, before, after, last_index, is_repeat }
}

encode_enums! {
    Request {
        1 = Txn(txn), 2 = Compact(to), 3 = Grant(grant), 4 = Renew(lease), 5 = Revoke(lease),
        6 = Tick(tick), 7 = Limit(limits), 8 = Skip(to), 9 = Raise(above),
        10 = Within(keys, request), 16 = Resize { from, to }, 17 = Expire(to), 18 = Users(edit),
        19 = LargeTxn(limits, txn), 20 = WithExtras(extras, request)
    }
    Piece {
        1 = Beginning(beginning), 2 = Leases(leases), 3 = Entries(entries), 8 = Quota(quota),
        9 = Users(table), 10 = Logins(logins), 11 = OwnId, 12 = AuthoredEntries(entries, authors),
        13 = Removals(removals)
    }
    Op { 1 = Range(range), 2 = Put(put), 3 = Delete(delete), 4 = Txn(txn) }
    Relation { 1 = Equal, 2 = Greater, 3 = Less, 4 = NotEqual }
    Target { 1 = Version(it), 2 = Created(it), 3 = Modified(it), 4 = Value(it), 5 = Lease(it) }
    Attach { 1 = None, 2 = Keep, 3 = To(lease) }
    Content { 1 = Whole, 2 = Keys, 3 = Count }
    SortBy { 1 = Key, 2 = Version, 3 = Created, 4 = Modified, 5 = Value }
    KeyRange { 1 = One(key), 2 = Between(first, end), 3 = From(first) }
    RequestResult { 1 = Done, 2 = Txn(answer), 3 = Lease(ttl), 4 = WithReceipt(receipt, answer) }
    OpResult { 1 = Range(answer), 2 = Put(previous), 3 = Delete(answer), 4 = Txn(answer) }
    Lookup {
        1 = Range(range), 2 = Txn(txn), 3 = Lease(id), 4 = Leases, 5 = Size, 6 = Hash(at),
        7 = Users(known, tokens), 8 = WithPass(pass, lookup), 9 = LargeTxn(limits, txn)
    }
    LookupContent {
        1 = Range(answer), 2 = Txn(answer), 3 = Lease(status), 4 = Leases(ids), 5 = Events(events),
        6 = Refused(refusal), 7 = Size(keys, history), 8 = Hash(hash), 9 = Users(fetched),
        10 = Removals(removals)
    }
}

impl<T: Encodable> Encodable for Box<T> {
    fn encoded_size(&self) -> usize {
        T::encoded_size(self)
    }

    fn put(&self, out: &mut impl BufMut) {
        T::put(self, out);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_nested(Input::take).map(Self::new)
    }
}

impl Encodable for Txn {
    fn encoded_size(&self) -> usize {
        self.compares.encoded_size() + self.then.encoded_size() + self.or_else.encoded_size()
    }

    fn put(&self, out: &mut impl BufMut) {
        self.compares.put(out);
        self.then.put(out);
        self.or_else.put(out);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_nested(|from| {
            Ok(Self { compares: from.take()?, then: from.take()?, or_else: from.take()? })
        })
    }
}

impl Encodable for Extras {
    fn encoded_size(&self) -> usize {
        let values =
            self.then.encoded_size() + self.or_else.encoded_size() + usize::from(self.has_names());
        values + self.last_index.encoded_size() + self.once.encoded_size()
    }

    fn put(&self, out: &mut impl BufMut) {
        self.then.put(out);
        self.or_else.put(out);
        if self.has_names() {
            out.put_u8(NAMED_VALUES_MARKER);
        }
        self.last_index.put(out);
        self.once.put(out);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let values = Self { then: from.take()?, or_else: from.take()?, ..Self::default() };
        if values.has_names() && from.take::<u8>()? != NAMED_VALUES_MARKER {
            return Err(DecodeError::Keys);
        }
        Ok(Self { last_index: from.take()?, once: from.take()?, ..values })
    }
}

impl Encodable for TxnResult {
    fn encoded_size(&self) -> usize {
        self.succeeded.encoded_size() + self.answers.encoded_size()
    }

    fn put(&self, out: &mut impl BufMut) {
        self.succeeded.put(out);
        self.answers.put(out);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_nested(|from| Ok(Self { succeeded: from.take()?, answers: from.take()? }))
    }
}

impl Encodable for Entry {
    fn encoded_size(&self) -> usize {
        self.head().encoded_size() + 8 + self.key().as_bytes().len() + self.value().len()
    }

    fn put(&self, out: &mut impl BufMut) {
        self.head().put(out);
        put_bytes(out, self.key().as_bytes());
        put_bytes(out, self.value());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let head = from.take()?;
        let key: Bytes = from.take()?;
        let value: Bytes = from.take()?;
        Ok(Self::new(Key::new(&key), head, &value))
    }
}

impl Encodable for Key {
    fn encoded_size(&self) -> usize {
        4 + self.as_bytes().len()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_bytes(out, self.as_bytes());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        Ok(Self::new(&from.take::<Bytes>()?))
    }
}

impl Encodable for Refusal {
    fn encoded_size(&self) -> usize {
        1
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u8(u8::try_from(self.number()).expect("there are few refusals"));
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        Self::of_number(from.take::<u8>()?.into()).ok_or(DecodeError::Keys)
    }
}

impl Encodable for u8 {
    fn encoded_size(&self) -> usize {
        1
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u8(*self);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_array().map(Self::from_le_bytes)
    }
}

impl Encodable for bool {
    fn encoded_size(&self) -> usize {
        1
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u8(u8::from(*self));
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        match from.take::<u8>()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Keys),
        }
    }
}

impl Encodable for u64 {
    fn encoded_size(&self) -> usize {
        8
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(*self);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_array().map(Self::from_le_bytes)
    }
}

impl Encodable for i64 {
    fn encoded_size(&self) -> usize {
        8
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_i64_le(*self);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_array().map(Self::from_le_bytes)
    }
}

impl Encodable for Revision {
    fn encoded_size(&self) -> usize {
        8
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.get());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        Ok(Self::new(from.take()?))
    }
}

impl Encodable for Index {
    fn encoded_size(&self) -> usize {
        8
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.get());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take().map(Self::new)
    }
}

impl Encodable for IdempotencyKey {
    fn encoded_size(&self) -> usize {
        16
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u128_le(self.0);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_array().map(u128::from_le_bytes).map(Self)
    }
}

impl Encodable for LeaseId {
    fn encoded_size(&self) -> usize {
        8
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_i64_le(self.get());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        Self::new(from.take()?).ok_or(DecodeError::Keys)
    }
}

impl Encodable for Bytes {
    fn encoded_size(&self) -> usize {
        4 + self.len()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_bytes(out, self);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let length = take_length(from)?;
        from.take_bytes(length)
    }
}

impl<T: Encodable> Encodable for Option<T> {
    fn encoded_size(&self) -> usize {
        1 + self.as_ref().map_or(0, T::encoded_size)
    }

    fn put(&self, out: &mut impl BufMut) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        if from.take()? { from.take().map(Some) } else { Ok(None) }
    }
}

impl<T: Encodable> Encodable for Vec<T> {
    fn encoded_size(&self) -> usize {
        4 + self.iter().map(T::encoded_size).sum::<usize>()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_length_and_items(out, self.iter());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        // The length may be corrupt, so reserve memory for one item only.
        let length = take_length(from)?;
        let mut items = Self::with_capacity(length.min(1));
        for _ in 0..length {
            items.push(from.take()?);
        }
        Ok(items)
    }
}

pub(super) fn put_length_and_items<'a, T: Encodable + 'a>(
    out: &mut impl BufMut,
    items: impl ExactSizeIterator<Item = &'a T>,
) {
    put_length(out, items.len());
    for item in items {
        item.put(out);
    }
}

pub(super) fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

fn put_length(out: &mut impl BufMut, length: usize) {
    out.put_u32_le(u32::try_from(length).expect("requests and lists are far below 4 GiB"));
}

fn take_length(from: &mut Input) -> Result<usize, DecodeError> {
    let length = u32::from_le_bytes(from.take_array()?);
    Ok(usize::try_from(length).unwrap_or(usize::MAX))
}

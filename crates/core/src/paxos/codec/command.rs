//! The byte format of commands and batches, which votes, records and messages carry.
//!
//! Numbers are little-endian. A *batch* is a series of commands, each preceded by its length (4
//! bytes). From format version 10 on, it can end with a *stamp*: the leader's time in milliseconds
//! since 1970 (6 bytes). A *command* has these fields:
//!
//! | bytes | field |
//! |---|---|
//! | 16 | the session's UUID, big-endian |
//! | 8 | the command's sequence number in the session |
//! | 8 | the lowest sequence number that is still open in the session |
//! | 1 | the id of the node that sent the command |
//! | 0 or 9 | the caller's [`Pass`]: the byte 11, and the user's number or 0 for `Pass::File` |
//! | 1 | the operation code |
//! | rest | the operation's fields |
//!
//! | code | operation | fields |
//! |---|---|---|
//! | 1 | `Open` | none |
//! | 2 | `Write` | the number of values (4), and each value preceded by its length (4) |
//! | 3 | `Write` with an idempotency key | the key (16), then as for code 2 |
//! | 4 | `Cancel` | the target's session (16) and sequence number (8) |
//! | 5 | `RaiseFormat` | the version (4) |
//! | 6, 9, 12 | `Seal` | the next epoch, in [record](super::record) layout 3, 4 or 5 |
//! | 7 | `Skip` | the next index (8) |
//! | 8 | `Keys` | the encoded request to the key-value store, and its signature if it has one |
//! | 10 | `RecordFile` | the first epoch's digest (8), the record's number (8), the listing |
//! | 13 | `Write` with guards | as for code 2, the owner (8), flags (1), and the flagged fields |
//!
//! The flagged fields of code 13 are the idempotency key (16), the sequence number of the previous
//! line (8), and the key of a file (16) with the first and the last line number (8 each).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::record::{
    LAYOUT_LATER_EPOCH, LAYOUT_WITH_CONFIG_FILE, LAYOUT_WITH_MACHINES, RecordError,
    file_record_bytes, layout_of, put_epoch, take_epoch, take_file_record,
};
use crate::kv::Extras;
use crate::types::{
    Batch, Command, CommandId, Epoch, FileLines, FormatVersion, IdempotencyKey, Index, KeyOwner,
    NodeId, Operation, Pass, Sequence, SessionId, WriteGuards,
};

/// The bytes are not a valid command or batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end too early.
    #[error("the encoding ends {0} bytes early")]
    Truncated(usize),
    /// This version does not know the operation.
    #[error("operation {0} is unknown to this version of paxosd")]
    Operation(u8),
    /// The node id is not between 1 and 99.
    #[error("node id {0} is not between 1 and 99")]
    Node(u8),
    /// A `RaiseFormat` names version 0, which does not exist.
    #[error("there is no format version 0")]
    NoFormat,
    /// The next epoch in a membership change, or the record of a configuration file, is malformed.
    #[error("the next epoch is malformed: {0}")]
    Epoch(RecordError),
    /// A request to the key-value store is malformed.
    #[error("a request to the keys is malformed")]
    Keys,
    /// There are more bytes than the encoding needs.
    #[error("{0} unexpected bytes after the end")]
    Trailing(usize),
}

/// The size of the header of each command. The header has the command's id, the lowest sequence
/// number of its session that still awaits an outcome, and the id of the sending node.
pub(super) const COMMAND_HEADER_BYTES: usize = 24 + 8 + 1;

/// A typical upper bound for the size of a command without its values. A buffer of this size rarely
/// needs to grow.
const TYPICAL_COMMAND_BYTES: usize = 64 + GUARDS_BYTES_MAX;

// Operation codes. The module's documentation describes their fields.
/// Opens a session.
pub(super) const OPEN: u8 = 1;
/// Appends values to the list of values.
const WRITE: u8 = 2;
/// Appends values to the list of values, with an idempotency key.
const WRITE_WITH_KEY: u8 = 3;
/// Cancels a command whose outcome is unknown.
const CANCEL: u8 = 4;
/// Raises the cluster's format version.
const RAISE_FORMAT: u8 = 5;
/// Ends the current epoch, and begins the next one with other members.
const SEAL: u8 = 6;
/// Skips unused indices of the list of values, after a restore.
const SKIP: u8 = 7;
/// Carries a request to the key-value store.
pub(super) const KEYS: u8 = 8;
/// Ends the current epoch, and records the configuration file that caused the change.
const SEAL_WITH_CONFIG_FILE: u8 = 9;
/// Records in the log that a new configuration file was applied without a membership change.
const RECORD_FILE: u8 = 10;
/// Marks a `Pass`, the proof that a node has checked the caller's permissions. This is not an
/// operation: the real operation code follows the pass.
pub(super) const PASS_PREFIX_CODE: u8 = 11;
/// Ends the current epoch, and includes the next epoch's table of machines and addresses.
const SEAL_WITH_MACHINES: u8 = 12;
/// Appends values to the list of values, with guards.
const WRITE_WITH_GUARDS: u8 = 13;

// The flags of a write with guards, one for each of its optional fields.
const HAS_KEY: u8 = 1;
const HAS_PREVIOUS_LINE: u8 = 2;
const HAS_FILE_LINES: u8 = 4;

/// The most bytes that its guards add to an encoded write.
pub const GUARDS_BYTES_MAX: usize = 8 + 1 + 8 + 32;

/// The size of an encoded [`Pass`], which identifies the authenticated caller before an operation:
/// the code [`PASS_PREFIX_CODE`], and the user's number or 0.
pub(super) const PASS_BYTES: usize = 1 + 8;

/// The code of `Request::Renew`, which follows the operation code [`KEYS`].
pub(super) const RENEW_REQUEST_CODE: u8 = 4;
/// The code of `Request::Tick`, which advances the lease clock. It follows the operation code
/// [`KEYS`].
pub(super) const TICK_REQUEST_CODE: u8 = 6;
/// The code of `Request::WithExtras`, a transaction that uses the list of values or an idempotency
/// key. It follows the operation code [`KEYS`].
pub(super) const WITH_EXTRAS_REQUEST_CODE: u8 = 20;

/// The offset of the first operation code in a batch. It follows the first command's length and id,
/// the lowest open sequence number, and the id of the sending node.
const FIRST_OPERATION_OFFSET: usize = 4 + 24 + 8 + 1;

/// The size of the leader's timestamp at the end of a batch. No command is this short, so exactly
/// this many remaining bytes identify a timestamp.
const TIMESTAMP_BYTES: usize = 6;

/// Returns whether the batch of an encoded command needs the leader's timestamp, because the
/// command may append values or write versions of keys.
pub(in crate::paxos) fn needs_timestamp(command: &[u8]) -> bool {
    match operation_of(command) {
        Some([KEYS, request_code, ..]) => *request_code != RENEW_REQUEST_CODE,
        Some([WRITE | WRITE_WITH_KEY | WRITE_WITH_GUARDS, ..]) => true,
        Some(_) | None => false,
    }
}

/// Returns the operation of an encoded command, without the caller's credentials ([`Pass`]) that
/// may precede it.
fn operation_of(command: &[u8]) -> Option<&[u8]> {
    let operation = command.get(COMMAND_HEADER_BYTES..)?;
    operation.get(if let [PASS_PREFIX_CODE, ..] = operation { PASS_BYTES } else { 0 }..)
}

/// Returns whether an encoded command is a request to the key-value store that carries no
/// credentials ([`Pass`]). Binaries before format version 5 cannot read such a request.
pub(in crate::paxos) fn is_for_keys(command: &[u8]) -> bool {
    command.get(COMMAND_HEADER_BYTES) == Some(&KEYS)
}

/// Returns the format version that a binary needs to read an encoded command from a gateway.
pub(in crate::paxos) fn format_of(command: &[u8]) -> FormatVersion {
    if let Some([WRITE_WITH_GUARDS, ..]) = operation_of(command) {
        return FormatVersion::GUARDS;
    }
    match command.get(COMMAND_HEADER_BYTES) {
        Some(&KEYS) => FormatVersion::KEYS,
        Some(&PASS_PREFIX_CODE) => FormatVersion::USERS,
        Some(_) | None => FormatVersion::FIRST,
    }
}

impl Command {
    /// Appends the encoded command to `out`: fixed-width little-endian fields, then the values.
    pub fn encode(&self, out: &mut BytesMut) {
        out.reserve(64 + self.value_bytes());
        put_command_id(out, self.id);
        out.put_u64_le(self.lowest_open.0);
        out.put_u8(self.origin.get());
        put_operation(out, &self.operation);
    }

    /// Returns the encoded command.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(TYPICAL_COMMAND_BYTES + self.value_bytes());
        self.encode(&mut out);
        out.freeze()
    }

    /// Decodes one command, which must use all of `bytes`. The values share the memory of `bytes`.
    ///
    /// # Errors
    /// If `bytes` is not exactly one command.
    pub fn decode(mut bytes: Bytes) -> Result<Self, DecodeError> {
        let id = take_command_id(&mut bytes)?;
        let lowest_open = Sequence(take_u64(&mut bytes)?);
        let origin = take_u8(&mut bytes)?;
        let origin = NodeId::new(u64::from(origin)).map_err(|_| DecodeError::Node(origin))?;
        let pass = take_pass(&mut bytes)?;
        let operation = match take_u8(&mut bytes)? {
            OPEN => Operation::Open,
            WRITE => Operation::Write { key: None, guards: None, values: take_values(&mut bytes)? },
            WRITE_WITH_KEY => {
                let key = Some(take_key(&mut bytes)?);
                Operation::Write { key, guards: None, values: take_values(&mut bytes)? }
            }
            WRITE_WITH_GUARDS => take_guarded_write(&mut bytes)?,
            CANCEL => Operation::Cancel { target: take_command_id(&mut bytes)? },
            RAISE_FORMAT => {
                ensure_length(&bytes, 4)?;
                match bytes.get_u32_le() {
                    0 => return Err(DecodeError::NoFormat),
                    version => Operation::RaiseFormat { version: FormatVersion::new(version) },
                }
            }
            seal @ (SEAL | SEAL_WITH_CONFIG_FILE | SEAL_WITH_MACHINES) => {
                let layout = match seal {
                    SEAL => LAYOUT_LATER_EPOCH,
                    SEAL_WITH_CONFIG_FILE => LAYOUT_WITH_CONFIG_FILE,
                    _ => LAYOUT_WITH_MACHINES,
                };
                let epoch = take_epoch(&mut bytes, layout).map_err(DecodeError::Epoch)?;
                Operation::Seal { epoch }
            }
            RECORD_FILE => {
                let record = take_file_record(&mut bytes).map_err(DecodeError::Epoch)?;
                Operation::RecordFile { record }
            }
            SKIP => Operation::Skip { to: Index::new(take_u64(&mut bytes)?) },
            KEYS => Operation::Keys { request: std::mem::take(&mut bytes) },
            other => return Err(DecodeError::Operation(other)),
        };
        if !bytes.is_empty() {
            return Err(DecodeError::Trailing(bytes.len()));
        }
        Ok(Self { id, lowest_open, origin, operation: operation.with_pass(pass) })
    }

    /// Returns the encoded size of the command's values, or of its key-value request, in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        let length_bytes = if let Operation::Keys { .. } = self.operation { 0 } else { 4 };
        self.operation.payload().iter().map(|value| length_bytes + value.len()).sum()
    }
}

impl Batch {
    /// Encodes `commands` as a batch.
    #[must_use]
    pub fn of(commands: &[Command]) -> Self {
        Self::stamped(commands, None)
    }

    /// Encodes `commands` as a batch, followed by the leader's [timestamp](Self::stamp_ms) if one
    /// is given.
    #[must_use]
    pub fn stamped(commands: &[Command], stamp_ms: Option<u64>) -> Self {
        let mut builder = BatchBuilder::default();
        for command in commands {
            builder.push(&command.to_bytes());
        }
        builder.finish_at(stamp_ms)
    }

    /// Returns the leader's time when it made the batch, in milliseconds since 1970. From format
    /// version 10 on, each batch that can add values has such a stamp. From version 11 on, so has
    /// each batch that can change keys.
    #[must_use]
    pub fn stamp_ms(&self) -> Option<u64> {
        decode_timestamp(
            self.bytes().get(self.encoded().last().map_or(0, |last| last.range.end)..)?,
        )
    }

    /// Returns the *seal* for `epoch`: the batch that ends the previous epoch, in whose last slot
    /// it is chosen. It has a single command. Every node encodes the same bytes, so a learner that
    /// is told of the epoch also knows the value of that slot.
    ///
    /// # Panics
    /// When `epoch` is a first epoch, which no seal begins, or has no acceptor.
    #[must_use]
    pub fn seal(epoch: &Epoch) -> Self {
        let succession = epoch.succession.expect("a seal begins a later epoch");
        let (first, _) = epoch.acceptors.first_key_value().expect("an epoch has acceptors");
        Self::of(&[Command {
            id: CommandId {
                session: SessionId::by_hand(u128::from(epoch.digest().0)),
                sequence: Sequence(succession.number),
            },
            lowest_open: Sequence(0),
            origin: first.node(),
            operation: Operation::Seal { epoch: epoch.clone() },
        }])
    }

    /// If this batch ends an epoch (it is a *seal*), returns the next epoch.
    #[must_use]
    pub fn sealed(&self) -> Option<Epoch> {
        if !matches!(
            self.bytes().get(FIRST_OPERATION_OFFSET),
            Some(&(SEAL | SEAL_WITH_CONFIG_FILE | SEAL_WITH_MACHINES))
        ) {
            return None;
        }
        match self.commands().next()?.ok()?.operation {
            Operation::Seal { epoch } => Some(epoch),
            Operation::Open
            | Operation::Write { .. }
            | Operation::Cancel { .. }
            | Operation::RaiseFormat { .. }
            | Operation::RecordFile { .. }
            | Operation::Skip { .. }
            | Operation::Keys { .. }
            | Operation::WithPass { .. } => None,
        }
    }

    /// Returns whether the batch consists only of ticks, which advance the clock of the leases. A
    /// no-op does not count.
    #[must_use]
    pub fn has_only_ticks(&self) -> bool {
        let is_tick = |Encoded { batch, range }: Encoded<'_>| {
            let operation =
                batch.get(range).and_then(|command| command.get(COMMAND_HEADER_BYTES..));
            matches!(operation, Some([KEYS, TICK_REQUEST_CODE, ..]))
        };
        !self.is_noop() && self.encoded().all(is_tick)
    }

    /// Returns the format version that a binary needs to read this batch.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        let formats = self.commands().map(|command| match command {
            Ok(command) => command.operation.format(),
            // An unknown operation must come from a newer binary. All versions treat other
            // malformed bytes alike.
            Err(DecodeError::Operation(_)) => FormatVersion::NEWEST,
            Err(_) => FormatVersion::FIRST,
        });
        formats.max().unwrap_or_default()
    }

    /// Returns the commands in order, without decoding them. Ends at the first invalid length.
    pub fn encoded(&self) -> impl Iterator<Item = Encoded<'_>> {
        let batch = self.bytes();
        let mut offset = 0;
        std::iter::from_fn(move || {
            let part = next_command_range(batch, &mut offset)?.ok()?;
            Some(Encoded { batch, range: part })
        })
    }

    /// Decodes the commands in order. After the first error, the iterator ends.
    pub fn commands(&self) -> impl Iterator<Item = Result<Command, DecodeError>> + use<> {
        let batch = self.bytes().clone();
        let mut offset = 0;
        std::iter::from_fn(move || {
            let part = next_command_range(&batch, &mut offset)?;
            let command = part.and_then(|part| Command::decode(batch.slice(part)));
            if command.is_err() {
                offset = batch.len();
            }
            Some(command)
        })
    }
}

/// One command of a batch, not decoded yet.
#[derive(Debug)]
pub struct Encoded<'b> {
    /// The buffer of the whole batch.
    batch: &'b Bytes,
    /// The position of this command in `batch`.
    range: Range<usize>,
}

impl Encoded<'_> {
    /// Returns how many values a plain write has, and 0 for any other command. The values of a
    /// transaction depend on its outcome, and are not counted.
    #[must_use]
    pub fn value_count(&self) -> u64 {
        let count = match self.operation() {
            Some([WRITE | WRITE_WITH_GUARDS, rest @ ..]) => rest.first_chunk(),
            Some([WRITE_WITH_KEY, rest @ ..]) => rest.get(16..).and_then(<[u8]>::first_chunk),
            Some(_) | None => None,
        };
        count.map_or(0, |count| u64::from(u32::from_le_bytes(*count)))
    }

    /// Decodes the command.
    ///
    /// # Errors
    /// If the bytes are not exactly one command.
    pub fn decode(self) -> Result<Command, DecodeError> {
        Command::decode(self.batch.slice(self.range))
    }

    /// If the command is a transaction, returns its [`Extras`]: the values to append to the list of
    /// values, the condition on that list, and the idempotency key. `None` if it has no such parts.
    pub(in crate::paxos) fn extras(&self) -> Option<Extras> {
        let [KEYS, request @ ..] = self.operation()? else { return None };
        Extras::of_encoded(self.batch, request)
    }

    /// Returns the encoded operation, without the caller's credentials ([`Pass`]) that may precede
    /// it.
    fn operation(&self) -> Option<&[u8]> {
        operation_of(self.batch.get(self.range.clone())?)
    }
}

/// Builds a batch from encoded commands. It copies each command once.
#[derive(Debug, Default)]
pub struct BatchBuilder(BytesMut);

impl BatchBuilder {
    /// Creates a builder with capacity for this many `commands`, with a total size of `bytes`.
    pub(crate) fn with_capacity(commands: usize, bytes: usize) -> Self {
        Self(BytesMut::with_capacity(4 * commands + bytes + TIMESTAMP_BYTES))
    }

    /// Appends one encoded command.
    pub fn push(&mut self, command: &[u8]) {
        self.0.reserve(4 + command.len());
        put_length(&mut self.0, command.len());
        self.0.put_slice(command);
    }

    /// Returns the size of the batch so far, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether no command was added yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the finished batch, followed by the leader's [timestamp](Batch::stamp_ms) if one is
    /// given.
    pub(crate) fn finish_at(mut self, stamp_ms: Option<u64>) -> Batch {
        if let Some(ms) = stamp_ms {
            self.0.put_uint_le(ms, TIMESTAMP_BYTES);
        }
        self.finish()
    }

    /// Returns the finished batch.
    #[must_use]
    pub fn finish(self) -> Batch {
        Batch::from_bytes(self.0.freeze())
    }
}

fn put_operation(out: &mut BytesMut, operation: &Operation) {
    match operation {
        Operation::WithPass { pass, operation } => {
            out.put_u8(PASS_PREFIX_CODE);
            out.put_u64_le(if let Pass::User(number) = pass { *number } else { 0 });
            put_operation(out, operation);
        }
        Operation::Open => out.put_u8(OPEN),
        Operation::Write { key, guards: None, values } => {
            match key {
                None => out.put_u8(WRITE),
                Some(key) => {
                    out.put_u8(WRITE_WITH_KEY);
                    out.put_u128_le(key.0);
                }
            }
            put_values(out, values);
        }
        Operation::Write { key, guards: Some(guards), values } => {
            out.put_u8(WRITE_WITH_GUARDS);
            put_values(out, values);
            put_guards(out, *key, guards);
        }
        Operation::Cancel { target } => {
            out.put_u8(CANCEL);
            put_command_id(out, *target);
        }
        Operation::RaiseFormat { version } => {
            out.put_u8(RAISE_FORMAT);
            out.put_u32_le(version.get());
        }
        Operation::Seal { epoch } => {
            out.put_u8(match layout_of(epoch) {
                LAYOUT_WITH_MACHINES => SEAL_WITH_MACHINES,
                LAYOUT_WITH_CONFIG_FILE => SEAL_WITH_CONFIG_FILE,
                _ => SEAL,
            });
            put_epoch(out, epoch);
        }
        Operation::Skip { to } => {
            out.put_u8(SKIP);
            out.put_u64_le(to.get());
        }
        Operation::Keys { request } => {
            out.put_u8(KEYS);
            out.put_slice(request);
        }
        Operation::RecordFile { record } => {
            out.put_u8(RECORD_FILE);
            out.put_slice(&file_record_bytes(*record));
        }
    }
}

fn put_values(out: &mut BytesMut, values: &[Bytes]) {
    put_length(out, values.len());
    for value in values {
        put_length(out, value.len());
        out.put_slice(value);
    }
}

fn put_guards(out: &mut BytesMut, key: Option<IdempotencyKey>, guards: &WriteGuards) {
    let WriteGuards { owner, after, lines } = *guards;
    out.put_u64_le(owner.0);
    out.put_u8(
        key.map_or(0, |_| HAS_KEY)
            | after.map_or(0, |_| HAS_PREVIOUS_LINE)
            | lines.map_or(0, |_| HAS_FILE_LINES),
    );
    if let Some(key) = key {
        out.put_u128_le(key.0);
    }
    if let Some(after) = after {
        out.put_u64_le(after.0);
    }
    if let Some(FileLines { file, first, last }) = lines {
        out.put_u128_le(file.0);
        out.put_u64_le(first);
        out.put_u64_le(last);
    }
}

fn take_guarded_write(bytes: &mut Bytes) -> Result<Operation, DecodeError> {
    let values = take_values(bytes)?;
    let mut guards = WriteGuards { owner: KeyOwner(take_u64(bytes)?), ..WriteGuards::default() };
    let flags = take_u8(bytes)?;
    if flags & !(HAS_KEY | HAS_PREVIOUS_LINE | HAS_FILE_LINES) != 0 {
        return Err(DecodeError::Operation(WRITE_WITH_GUARDS));
    }
    let key = if flags & HAS_KEY == 0 { None } else { Some(take_key(bytes)?) };
    if flags & HAS_PREVIOUS_LINE != 0 {
        guards.after = Some(Sequence(take_u64(bytes)?));
    }
    if flags & HAS_FILE_LINES != 0 {
        let file = take_key(bytes)?;
        guards.lines = Some(FileLines { file, first: take_u64(bytes)?, last: take_u64(bytes)? });
    }
    Ok(Operation::Write { key, guards: Some(Box::new(guards)), values })
}

fn take_key(bytes: &mut Bytes) -> Result<IdempotencyKey, DecodeError> {
    ensure_length(bytes, 16)?;
    Ok(IdempotencyKey(bytes.get_u128_le()))
}

/// Decodes the proof of the caller's permissions, if one precedes the operation. Only writes and
/// requests to the key-value store can have such a proof.
fn take_pass(bytes: &mut Bytes) -> Result<Option<Pass>, DecodeError> {
    if bytes.first() != Some(&PASS_PREFIX_CODE) {
        return Ok(None);
    }
    bytes.advance(1);
    let number = take_u64(bytes)?;
    if !matches!(bytes.first(), Some(&(WRITE | WRITE_WITH_KEY | WRITE_WITH_GUARDS | KEYS)) | None) {
        return Err(DecodeError::Operation(PASS_PREFIX_CODE));
    }
    Ok(Some(if number == 0 { Pass::File } else { Pass::User(number) }))
}

fn put_command_id(out: &mut BytesMut, id: CommandId) {
    out.put_slice(id.session.0.as_bytes());
    out.put_u64_le(id.sequence.0);
}

fn put_length(out: &mut BytesMut, length: usize) {
    out.put_u32_le(u32::try_from(length).expect("limits keep every batch far below 4 GiB"));
}

/// Returns the byte range of the command at `offset` in `batch`, and advances `offset` past it.
/// Returns `None` at the end of the commands. After an error, `offset` is at the end of the batch.
fn next_command_range(
    batch: &[u8],
    offset: &mut usize,
) -> Option<Result<Range<usize>, DecodeError>> {
    let mut rest =
        batch.get(*offset..).filter(|rest| !rest.is_empty() && rest.len() != TIMESTAMP_BYTES)?;
    let length =
        take_length(&mut rest).and_then(|length| ensure_length(rest, length).map(|()| length));
    let begin = batch.len() - rest.len();
    let part = length.map(|length| begin..begin + length);
    *offset = part.as_ref().map_or(batch.len(), |part| part.end);
    Some(part)
}

/// Decodes the leader's timestamp from the `rest` of a batch, in milliseconds since 1970. `None`
/// unless `rest` has exactly the size of a timestamp.
fn decode_timestamp(mut rest: &[u8]) -> Option<u64> {
    (rest.len() == TIMESTAMP_BYTES).then(|| rest.get_uint_le(TIMESTAMP_BYTES))
}

/// Fails unless `bytes` has at least `count` bytes.
fn ensure_length(bytes: &[u8], count: usize) -> Result<(), DecodeError> {
    match count.checked_sub(bytes.len()) {
        None | Some(0) => Ok(()),
        Some(missing) => Err(DecodeError::Truncated(missing)),
    }
}

fn take_u8(bytes: &mut Bytes) -> Result<u8, DecodeError> {
    ensure_length(bytes, 1)?;
    Ok(bytes.get_u8())
}

fn take_u64(bytes: &mut Bytes) -> Result<u64, DecodeError> {
    ensure_length(bytes, 8)?;
    Ok(bytes.get_u64_le())
}

fn take_length(bytes: &mut impl Buf) -> Result<usize, DecodeError> {
    ensure_length(bytes.chunk(), 4)?;
    Ok(usize::try_from(bytes.get_u32_le()).unwrap_or(usize::MAX))
}

fn take_bytes(bytes: &mut Bytes, count: usize) -> Result<Bytes, DecodeError> {
    ensure_length(bytes, count)?;
    Ok(bytes.split_to(count))
}

fn take_command_id(bytes: &mut Bytes) -> Result<CommandId, DecodeError> {
    ensure_length(bytes, 24)?;
    let session = SessionId(Uuid::from_u128(bytes.get_u128()));
    Ok(CommandId { session, sequence: Sequence(bytes.get_u64_le()) })
}

fn take_values(bytes: &mut Bytes) -> Result<Vec<Bytes>, DecodeError> {
    let count = take_length(bytes)?;
    // The count may be corrupt. Each value has at least a length field, so reserve no more values
    // than the input can hold.
    let mut values = Vec::with_capacity(count.min(bytes.len() / 4));
    for _ in 0..count {
        let length = take_length(bytes)?;
        values.push(take_bytes(bytes, length)?);
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_a_batch_with_nothing_but_ticks_says_so() {
        use crate::kv::{LeaseId, Request, Tick};

        let value = write(1, None, vec![b"1".to_vec()]);
        let of = |request: Request| Command {
            operation: Operation::Keys { request: request.to_bytes() },
            ..value.clone()
        };
        let tick = || of(Request::Tick(Tick { after: 1, clock: 2, reading_us: 3 }));
        let renewal = of(Request::Renew(LeaseId::new(6).unwrap()));
        assert!(Batch::of(&[tick(), tick()]).has_only_ticks());
        for other in [vec![], vec![tick(), renewal], vec![value.clone(), tick()]] {
            assert!(!Batch::of(&other).has_only_ticks());
        }
    }

    fn write(sequence: u64, key: Option<u128>, values: Vec<Vec<u8>>) -> Command {
        Command {
            id: CommandId { session: SessionId(Uuid::from_u128(7)), sequence: Sequence(sequence) },
            lowest_open: Sequence(1),
            origin: NodeId::new(9).unwrap(),
            operation: Operation::Write {
                key: key.map(IdempotencyKey),
                guards: None,
                values: values.into_iter().map(Bytes::from).collect(),
            },
        }
    }

    #[test]
    fn guards_read_back_and_need_format_12() {
        let lines = FileLines { file: IdempotencyKey(5), first: 6, last: 7 };
        for (key, after, lines, pass) in [
            (None, None, None, None),
            (Some(1), None, None, Some(Pass::User(2))),
            (None, Some(Sequence(3)), None, None),
            (Some(1), Some(Sequence(3)), Some(lines), Some(Pass::File)),
        ] {
            let mut command = write(4, key, vec![b"1".to_vec(), b"22".to_vec()]);
            command.operation = command.operation.with_pass(pass);
            let unguarded_bytes = command.to_bytes().len();
            let guards = WriteGuards { owner: KeyOwner(9), after, lines };
            *command.operation.guards_mut().unwrap() = Some(Box::new(guards));

            let bytes = command.to_bytes();
            assert_eq!(Command::decode(bytes.clone()).as_ref(), Ok(&command));
            assert!(bytes.len() <= unguarded_bytes + GUARDS_BYTES_MAX);
            assert!(needs_timestamp(&bytes));
            let batch = Batch::of(&[command]);
            assert_eq!([format_of(&bytes), batch.format()], [FormatVersion::GUARDS; 2]);
            assert_eq!(batch.encoded().next().unwrap().value_count(), 2);
        }
    }

    fn next_epoch() -> Epoch {
        let epoch = crate::paxos::fixture::epoch();
        crate::paxos::fixture::successor(&epoch, &[4, 5, 10], 7)
    }

    fn seal() -> Command {
        Batch::seal(&next_epoch()).commands().next().unwrap().unwrap()
    }

    #[test]
    fn a_seal_is_recognised_and_no_other_batch_is() {
        assert_eq!(Batch::seal(&next_epoch()).sealed(), Some(next_epoch()));
        for batch in [Batch::noop(), Batch::of(&[write(1, None, vec![vec![SEAL; 99]])])] {
            assert_eq!(batch.sealed(), None);
        }
    }

    #[test]
    fn a_seal_with_a_file_and_a_record_read_back_and_need_format_8() {
        let listing = crate::types::Listing::from_bytes([0b1110_0100; 25]);
        let mut epoch = next_epoch();
        epoch.succession.as_mut().unwrap().file = Some(listing);
        assert_ne!(epoch.digest(), next_epoch().digest());
        assert_eq!(Batch::seal(&epoch).sealed().as_ref(), Some(&epoch));
        let record = crate::types::FileRecord::after(None, epoch.digest(), listing);
        let command = Command { operation: Operation::RecordFile { record }, ..seal() };
        assert_eq!(Command::decode(command.to_bytes()).as_ref(), Ok(&command));
        let formats = [Batch::seal(&next_epoch()), Batch::seal(&epoch), Batch::of(&[command])];
        assert_eq!(formats.map(|batch| batch.format().get()), [3, 8, 8]);
    }

    proptest! {
        #[test]
        fn a_batch_decodes_to_the_commands_it_was_made_of(
            sequences in prop::collection::vec(any::<u64>(), 0..8),
            key in any::<Option<u128>>(),
            values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..64), 0..5),
        ) {
            let mut commands: Vec<Command> =
                sequences.into_iter().map(|s| write(s, key, values.clone())).collect();
            commands.push(Command { operation: Operation::Open, ..write(0, None, vec![]) });
            let target = commands[0].id;
            let operation = Operation::Cancel { target };
            commands.push(Command { operation, ..write(1, None, vec![]) });
            let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
            commands.push(Command { operation, ..write(2, None, vec![]) });
            commands.push(seal());
            let operation = Operation::Skip { to: Index::new(9) };
            commands.push(Command { operation, ..write(3, None, vec![]) });
            let operation = Operation::Keys { request: Bytes::from_static(b"request") };
            commands.push(Command { operation, ..write(4, None, vec![]) });
            let batch = Batch::of(&commands);
            let decoded: Result<Vec<_>, _> = batch.commands().collect();
            let counts: Vec<u64> = batch.encoded().map(|it| it.value_count()).collect();
            let written = |command: &Command| {
                let Operation::Write { values, .. } = &command.operation else { return 0 };
                u64::try_from(values.len()).unwrap()
            };
            prop_assert_eq!(counts, commands.iter().map(written).collect::<Vec<_>>());
            let one_by_one: Result<Vec<_>, _> = batch.encoded().map(Encoded::decode).collect();
            prop_assert_eq!(&one_by_one, &decoded);
            prop_assert_eq!(decoded, Ok(commands));
        }

        #[test]
        fn bytes_that_are_no_batch_are_refused_without_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let batch = Batch::from_bytes(Bytes::from(bytes));
            let read: Vec<_> = batch.commands().take_while(Result::is_ok).collect();
            let encoded = batch.encoded().map(|it| (it.value_count(), it.decode()));
            let one_by_one: Vec<_> = encoded.map(|it| it.1).take_while(Result::is_ok).collect();
            prop_assert_eq!(one_by_one, read);
        }
    }
}

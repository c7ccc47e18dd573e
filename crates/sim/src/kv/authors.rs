//! Checks that each version of a key has the time and the caller that the log gives it, on every
//! learner, also after crashes, transfers of snapshots and restores.

use std::collections::BTreeMap;

use paxosd_core::kv::{Entry, Request, Store, Writer};
use paxosd_core::types::{Batch, FormatVersion, Operation, Revision};

use super::judge::{Broken, check};

/// The callers that take turns.
const WRITERS: [Writer<'static>; 5] = [
    Writer::Named("ana"),
    Writer::Named("orders"),
    Writer::Address("10.0.0.7"),
    Writer::Named("ana"),
    Writer::Unknown,
];

/// The expected author of a revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Expected {
    time_ms: Option<u64>,
    signature: Vec<u8>,
}

/// The expected authors. An entry holds from its revision up to that of the next entry.
#[derive(Debug, Default)]
pub(super) struct Authors(BTreeMap<Revision, Expected>);

/// Returns the signature of the operation with this `number`, while `format` is in force.
pub(super) fn signature_of(number: u64, request: &Request, format: FormatVersion) -> Vec<u8> {
    let writer = WRITERS.iter().cycle().nth(usize::try_from(number % 5).unwrap_or(0));
    let is_signed = format >= FormatVersion::AUTHORS && request.may_change_keys();
    writer.filter(|_| is_signed).map_or_default(|writer| writer.to_signature())
}

impl Authors {
    /// Records that `operation`, a command of `batch`, has written the revisions from `first` on.
    pub(super) fn on_written(&mut self, first: Revision, batch: &Batch, operation: &Operation) {
        let Operation::Keys { request } = operation else { return };
        let signature = match Request::decode_signed(request.clone()) {
            Ok((Request::Tick(_), _)) => Writer::LeaseExpiry.to_signature(),
            Ok((_, signature)) => signature.to_vec(),
            Err(_) => return,
        };
        self.0.insert(first, Expected { time_ms: batch.stamp_ms(), signature });
    }

    /// Checks the authors of these `versions` of `store`.
    pub(super) fn compare(
        &self,
        store: &Store,
        mut versions: impl Iterator<Item = Entry>,
    ) -> Result<(), Broken> {
        versions.try_for_each(|version| {
            let author = store.author_of(&version);
            let signature = author.writer().to_signature();
            let found = Expected { time_ms: author.time_ms(), signature };
            let recorded = self.0.range(..=version.modified()).next_back();
            let expected = recorded.map_or_default(|(_, expected)| expected.clone());
            check(found == expected, "a version has the author that the log gives it", || {
                format!("{version:?} has the author {author:?}, but the log says {expected:?}")
            })
        })
    }
}

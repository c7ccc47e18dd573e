//! Records in a snapshot that the cluster had a list of values, which the file does not contain.
//!
//! The list can be far larger than a database that etcd accepts, so it is left out. The record is
//! in a bucket of its own, which etcd and its tools ignore.

use std::io::{Read, Seek};

use bytes::{Buf as _, Bytes};
use paxosd_core::types::Index;

use crate::bolt::{BoltError, Pair, Reader};

/// The bucket with the record. Only the snapshot of a cluster with values has it.
pub(super) const PAXOSD_BUCKET: &str = "paxosd";

/// The key of the record. Its value is the two fields of `OmittedList`, each as 8 big-endian bytes.
const OMITTED_LIST_KEY: &str = "omittedList";

/// The list of values that a cluster had when its snapshot was saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OmittedList {
    /// How many values the list had.
    pub count: u64,
    /// The highest index of the list.
    pub last_index: Index,
}

impl OmittedList {
    pub(super) fn to_pair(self) -> Pair {
        let value = [self.count, self.last_index.get()].map(u64::to_be_bytes).concat();
        (Bytes::from_static(OMITTED_LIST_KEY.as_bytes()), value.into())
    }

    pub(super) fn read(database: &mut Reader<impl Read + Seek>) -> Result<Option<Self>, BoltError> {
        for pair in database.bucket(PAXOSD_BUCKET)? {
            let (key, mut value) = pair?;
            if key == OMITTED_LIST_KEY {
                let count = value.try_get_u64().unwrap_or(0);
                let last_index = Index::new(value.try_get_u64().unwrap_or(0));
                return Ok(Some(Self { count, last_index }));
            }
        }
        Ok(None)
    }
}

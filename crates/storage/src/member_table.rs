//! Stores a machine's local member table ([`LocalMemberTable`]), its copy of the cluster's table of
//! machines.
//!
//! The file has two lines: a checksum, and then the JSON that the checksum covers.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_core::paxos::machines::{LocalMemberTable, Notes};
use paxosd_core::types::machines::Table;
use paxosd_core::types::{Batch, Epoch, NewerFormat};
use serde::{Deserialize, Serialize};

use super::{DiskError, durable, replace_file};

/// An epoch that has members and a table of machines.
///
/// In JSON, the epoch is a base64 string of the binary record with which the log stores it. Keeping
/// that encoding preserves the epoch's digest.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TableEpoch(Epoch);

/// The JSON in the file that stores a machine's copy of the table of machines.
#[derive(Serialize, Deserialize)]
struct MemberTableJson {
    /// What this machine stores in addition to the epoch, such as its own entry.
    notes: Notes,
    /// The newest epoch that this machine knows. It contains the table of machines.
    epoch: TableEpoch,
}

impl TableEpoch {
    /// Wraps `epoch`. Returns `None` if it has no members or no table of machines.
    #[must_use]
    pub fn new(epoch: Epoch) -> Option<Self> {
        (epoch.machines.is_some() && epoch.has_members()).then_some(Self(epoch))
    }

    /// Returns the epoch of a local member table.
    #[must_use]
    pub fn of(member_table: &LocalMemberTable) -> Self {
        Self(member_table.epoch().clone())
    }

    /// Returns the epoch that this file records.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch {
        &self.0
    }

    /// Returns the epoch's table of machines.
    ///
    /// # Panics
    /// Never: this type is only made from an epoch with a table.
    #[must_use]
    pub fn table(&self) -> &Table {
        self.0.machines.as_ref().expect("it was made with a table")
    }
}

impl From<TableEpoch> for String {
    fn from(epoch: TableEpoch) -> Self {
        STANDARD.encode(Batch::seal(&epoch.0).bytes())
    }
}

impl TryFrom<String> for TableEpoch {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let epoch =
            STANDARD.decode(text).ok().and_then(|bytes| Batch::from_bytes(bytes.into()).sealed());
        epoch.and_then(Self::new).ok_or("this is not an epoch with a table of machines")
    }
}

/// Reads the local member table from `file`. Returns `None` if the file is missing or damaged. That
/// is recoverable, because the machine's acceptor and learner store the epoch too.
#[must_use]
pub fn load(file: &Path) -> Option<LocalMemberTable> {
    let MemberTableJson { notes, epoch } = read_intact(file)?.ok()?;
    LocalMemberTable::stored(epoch.0, notes)
}

/// Fails if a newer binary wrote `file`. A machine must not start then: it would treat the table
/// as lost, and replace it.
///
/// # Errors
/// When the format of the file is too new.
pub fn check_not_newer(file: &Path) -> Result<(), DiskError> {
    match read_intact(file) {
        Some(Err(_)) => Err(DiskError::newer(file, NewerFormat(None))),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Decodes the JSON in `file`. Returns `None` if the file is missing, or its checksum is wrong.
fn read_intact(file: &Path) -> Option<serde_json::Result<MemberTableJson>> {
    let text = fs::read_to_string(file).ok()?;
    let (_, json) = text.split_once('\n').filter(|(sum, json)| *sum == checksum(json))?;
    Some(serde_json::from_str(json))
}

/// Durably writes `member_table` to `file`, unless the file already contains it. If `member_table`
/// is `None`, deletes the file.
///
/// # Errors
/// When the file system fails.
pub fn store(file: &Path, member_table: Option<&LocalMemberTable>) -> Result<(), DiskError> {
    let parts =
        |member_table: &LocalMemberTable| (member_table.epoch().id(), member_table.notes().clone());
    if load(file).as_ref().map(parts) == member_table.map(parts) {
        return Ok(());
    }
    let Some(member_table) = member_table else {
        return durable::remove(file).map_err(DiskError::io("delete", file));
    };
    let stored = MemberTableJson {
        notes: member_table.notes().clone(),
        epoch: TableEpoch::of(member_table),
    };
    let json = format!("{}\n", serde_json::json!(stored));
    replace_file(file, format!("{}\n{json}", checksum(&json)).as_bytes())
}

/// Returns whether the acceptor or the learner of machine `number` has files in `data_dir`. If
/// neither has, the machine's stored table of machines must be ignored: it may describe the old
/// cluster, while a new one is about to form from a backup.
#[must_use]
pub fn has_data(data_dir: &Path, number: u64) -> bool {
    ["acceptor", "learner"].into_iter().any(|role| {
        // If the folder exists but cannot be listed, assume that it has data.
        let folder = data_dir.join(format!("{role}{number}"));
        let is_data = |name: std::ffi::OsString| name != "lost+found";
        fs::read_dir(&folder).map_or(folder.exists(), |entries| {
            entries.flatten().map(|entry| entry.file_name()).any(is_data)
        })
    })
}

/// Returns the CRC32C of `json`, as eight hexadecimal digits.
fn checksum(json: &str) -> String {
    format!("{:08x}", crc32c::crc32c(json.as_bytes()))
}

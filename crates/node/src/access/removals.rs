//! Holds what a node knows about removed tokens, and keeps that in a file beside the node's
//! directory (ADR 0085).
//!
//! The file lets a node refuse a removed token after a restart without a quorum. An acceptor also
//! stores there which tokens its token file has had.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::kv::users::{Removals, TokenMemory};
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_http::Caller;
use paxosd_http::access::{Admission, Tokens};
use paxosd_storage::replace_private;
use tokio::sync::{Notify, watch};
use tracing::{debug, warn};

use super::{Access, audit_token_changes};

/// How many levels of subdirectories are searched for a file that was moved aside.
const SEARCH_DEPTH: usize = 2;

/// How well a node knows the removals in the log. It only rises while the node runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemovalsKnown {
    /// The first lookup has not ended.
    #[default]
    Starting,
    /// No learner has responded, so the node has only its own file.
    FromFile,
    /// A learner has responded, but it may lag behind.
    Stale,
    /// A linearizable lookup has succeeded.
    Confirmed,
}

/// A node's knowledge of removed tokens.
#[derive(Debug, Default)]
pub(crate) struct RemovedTokens {
    /// Whoever changes the tokens of the guard holds this lock, so that no removal is missed.
    pub(super) state: Mutex<State>,
    /// How well the node knows the removals in the log.
    pub(crate) known: watch::Sender<RemovalsKnown>,
    /// Wakes the task that looks the removals up, when a call waits for them.
    pub(crate) lookup_requested: Notify,
}

/// The part of [`RemovedTokens`] that changes together.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The contents of the node's file.
    pub(super) memory: TokenMemory,
    /// The removals of the last lookup. After a restore, `memory` can have more.
    in_log: Removals,
    /// Whether the last read of the credential files has found a valid token file.
    has_valid_file: bool,
    /// Whether `memory` has changed since it was stored.
    is_unsaved: bool,
}

impl Access {
    /// Returns whether this caller comes from the token file, and may have been removed in a part
    /// of the log that this node has not seen since it started.
    pub fn may_be_removed(&self, admission: &Admission) -> bool {
        admission.is_node_or_file_caller
            && matches!(admission.caller, Caller::Named(_))
            && !self.are_removals_confirmed()
    }

    /// Returns whether a linearizable lookup of the removals has succeeded since the start.
    pub fn are_removals_confirmed(&self) -> bool {
        *self.removed_tokens.known.borrow() == RemovalsKnown::Confirmed
    }

    /// Waits until this node knows the removals at least as well as `wanted`. Cancel-safe.
    pub async fn until_removals_known(&self, wanted: RemovalsKnown) {
        let mut known = self.removed_tokens.known.subscribe();
        if *known.borrow() < wanted {
            self.removed_tokens.lookup_requested.notify_one();
        }
        // The sender is part of `self`, so the channel stays open.
        drop(known.wait_for(|known| *known >= wanted).await);
    }

    /// Returns all removals that this node has heard of.
    pub fn removals(&self) -> Removals {
        self.removed_tokens.state.lock().memory.removals().clone()
    }

    /// Returns an acceptor's encoded report for a leader whose removals have the digest `known`.
    pub fn token_report(&self, known: Option<u64>) -> Bytes {
        let state = self.removed_tokens.state.lock();
        state.memory.report(state.has_valid_file, known).to_bytes()
    }

    /// Returns the removals that the log had at the last lookup.
    pub(crate) fn removals_in_log(&self) -> Removals {
        self.removed_tokens.state.lock().in_log.clone()
    }

    /// Records the removals that a lookup has returned, and stops admitting their tokens.
    pub(crate) fn set_removals_in_log(&self, in_log: Removals) {
        let mut state = self.removed_tokens.state.lock();
        if state.memory.learn(&in_log) {
            state.is_unsaved = true;
            self.obey_removals(&state);
        }
        state.in_log = in_log;
    }

    /// Returns the names of the removed tokens that this node's token file still has.
    pub(super) fn removed_names_in_file(&self) -> Vec<String> {
        self.guard().tokens.iter().flat_map(Tokens::removed_names).map(str::to_owned).collect()
    }

    /// Records an acceptor's valid token file, or that it has none.
    pub(super) fn observe_token_file(&self, tokens: Option<&Tokens>) {
        let mut state = self.removed_tokens.state.lock();
        // Acceptors often share one file, so emptying it by mistake would be a majority.
        state.has_valid_file = tokens.is_some_and(|tokens| tokens.names().next().is_some());
        if tokens.is_some_and(|tokens| state.memory.observe(&tokens.names_by_id())) {
            state.is_unsaved = true;
        }
    }

    /// Loads the memory of the node `me`. If its file is missing, a restore may have moved it into
    /// a subdirectory.
    pub(super) fn load_token_memory(&self, config: &Config, me: &NodeConfig) {
        let own = memory_file(config, me);
        let is_moved = !own.exists() && !config.api.tokens_file.is_empty();
        let files = if is_moved { find_in_subdirectories(&own) } else { vec![own] };
        let mut state = self.removed_tokens.state.lock();
        for memory in files.iter().filter_map(|file| load(file)) {
            state.memory.absorb(memory);
            state.is_unsaved |= is_moved;
        }
        self.obey_removals(&state);
    }

    /// Stores the memory of the node `me`, if it has changed. Only one task may call this.
    pub(crate) async fn store_token_memory(&self, config: &Config, me: &NodeConfig) {
        let bytes = {
            let mut state = self.removed_tokens.state.lock();
            if !std::mem::take(&mut state.is_unsaved) {
                return;
            }
            state.memory.to_bytes()
        };
        let file = memory_file(config, me);
        let write = move || {
            replace_private(&file, &[&xxh3_64(&bytes).to_le_bytes()[..], &bytes[..]].concat())
        };
        // Proposers and client nodes may have no disk, so this is not worth a warning.
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            debug!(%error, "cannot store the removed tokens");
            self.removed_tokens.state.lock().is_unsaved = true;
        }
    }

    fn obey_removals(&self, state: &State) {
        self.guard.send_if_modified(|guard| {
            let Some(mut tokens) = guard.tokens.clone() else { return false };
            tokens.obey(state.memory.removals());
            let is_changed = Some(&tokens) != guard.tokens.as_ref();
            if is_changed {
                audit_token_changes(guard.tokens.as_ref(), Some(&tokens));
                Arc::make_mut(guard).tokens = Some(tokens);
            }
            is_changed
        });
    }
}

/// Returns the file of the node's memory. It is not in the node's directory, where it would count
/// as data.
fn memory_file(config: &Config, me: &NodeConfig) -> PathBuf {
    config.data_dir.join(format!("{}.tokens", me.name))
}

/// Returns the paths that `file` would have in the subdirectories of its directory.
fn find_in_subdirectories(file: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = Vec::from_iter(file.parent().map(Path::to_owned));
    for _ in 0..SEARCH_DEPTH {
        let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
        let inner = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders = inner.map(|entry| entry.path()).collect();
        found.extend(folders.iter().filter_map(|folder| Some(folder.join(file.file_name()?))));
    }
    found
}

/// Reads a memory, which follows its checksum in `file`.
fn load(file: &Path) -> Option<TokenMemory> {
    let bytes = fs::read(file).ok()?;
    let intact = bytes
        .split_first_chunk()
        .filter(|(checksum, rest)| u64::from_le_bytes(**checksum) == xxh3_64(rest));
    let memory =
        intact.and_then(|(_, rest)| TokenMemory::decode(Bytes::copy_from_slice(rest)).ok());
    if memory.is_none() {
        warn!(file = %file.display(), "the file is damaged; the removed tokens come from the log");
    }
    memory
}

#[cfg(test)]
mod tests {
    use paxosd_http::Permission;

    use super::*;

    #[test]
    fn an_empty_file_has_no_vote() {
        let access = Access::default();
        let has_vote_with = |text: &str| {
            access.observe_token_file(Some(&Tokens::parse(text).unwrap()));
            access.removed_tokens.state.lock().has_valid_file
        };
        assert!(has_vote_with(&Tokens::line("orders", "secret", &[Permission::Read])));
        assert!(!has_vote_with("# no callers\n"));
    }
}

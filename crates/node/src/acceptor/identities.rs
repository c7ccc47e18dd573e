//! Opens an acceptor's journal, and falls back to a standby identity if the journal is unreadable.
//!
//! An acceptor that has lost its votes must not vote again under its old storage identity. So it
//! runs as a *standby*, with a new identity and an empty journal, until an epoch names that
//! identity or the original journal becomes readable. `paxos/standby.rs` decides when to switch
//! (ADR 0056).
//!
//! An acceptor whose directory was replaced by another one also gets a standby identity. It keeps
//! running on its own journal until an epoch names the standby.

use anyhow::Context as _;
use paxosd_core::paxos::acceptor::{AcceptorConfig, Request};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::{JournalError, Recovery};
use paxosd_core::paxos::log_file::{Files as _, LogDirectory as _};
use paxosd_core::paxos::message::ToAcceptor;
use paxosd_core::paxos::scrub::may_repair;
use paxosd_core::paxos::standby::{Rereads, Standby, Switch};
use paxosd_core::types::AcceptorId;
use paxosd_storage::{Directory, Segments};
use tracing::{info, warn};

use super::{Caller, Turn};
use crate::{Shared, TRIM_SLOTS, disk};

/// Appended to the description of a damaged journal.
const FILES_KEPT_HINT: &str = "the files stay until this acceptor can read them, or is readmitted";

/// The result of replaying a journal: the acceptor, and what the recovery has found.
type ReplayResult = Result<(Durable<Segments>, Recovery), JournalError>;

/// An acceptor's original storage identity, and the standby (replacement) identity that it uses
/// while its journal is damaged. The acceptor's thread owns this value, which keeps the data
/// directory locked.
pub(super) struct Identities {
    /// The acceptor's data directory, which stays locked while this value exists.
    pub(super) directory: Directory,
    /// The replacement identity that was created when the journal was found damaged, or the
    /// directory replaced, if there is one.
    standby: Option<Standby>,
    /// When to try again to read the original, damaged journal. `Some` while the acceptor runs
    /// under its standby (replacement) identity.
    original_journal_retries: Option<Rereads>,
    /// Describes the damaged journal, for as long as it is kept on disk.
    pub(super) damage_description: Option<String>,
    /// Whether the journal in quarantine is that of a replaced directory. Deleting such a journal
    /// is not reported as a repair, because the disk has no fault.
    is_old_journal_intact: bool,
}

impl Identities {
    /// Opens the journal in `directory`. If that journal is damaged, switches to a standby
    /// (replacement) identity, and opens its empty journal instead.
    pub(super) fn open(
        shared: &Shared,
        directory: Directory,
    ) -> anyhow::Result<(Self, ReplayResult)> {
        let mut this = Self {
            directory,
            standby: None,
            original_journal_retries: None,
            damage_description: None,
            is_old_journal_intact: false,
        };
        let mut opened = this.replay_active_journal(shared)?;
        let directory = &this.directory;
        let storage = this.directory.storage_id();
        if let Err(error) = &opened
            && error.is_damage()
            && may_repair(&directory.reader(), &directory.inventory()?.segments, storage)?
        {
            disk::report_damage(
                shared,
                this.damage_description.insert(format!("{error}; {FILES_KEPT_HINT}")).clone(),
            );
            this.original_journal_retries = Some(Rereads::after(shared.clock.now()));
            opened = this.replay_active_journal(shared)?;
        }
        this.standby = this.directory.standby()?;
        anyhow::ensure!(
            this.standby.is_some() || this.original_journal_retries.is_none(),
            "cannot read the standby"
        );
        Ok((this, opened))
    }

    /// Prepares for a batch of requests, `turn`, and returns the acceptor that must handle them.
    ///
    /// An acceptor with a damaged journal runs under a standby (replacement) identity. This
    /// function deletes the damaged journal once it is no longer needed, and tries to read it again
    /// when that is due. It switches between the original and the standby identity if a request
    /// requires it. It also removes from `turn` the announcement of any epoch that the acceptor may
    /// join only after such a switch.
    pub(super) fn prepare_for_requests(
        &mut self,
        shared: &Shared,
        mut durable: Durable<Segments>,
        turn: &mut Turn,
    ) -> anyhow::Result<Durable<Segments>> {
        if self.damage_description.is_some() && !durable.acceptor().needs_old_journal() {
            self.delete_old_journal(shared);
        }
        if self.standby.is_none() && durable.acceptor().needs_standby() {
            disk::retry_while_disk_full(|| self.directory.open_standby())
                .context("make a standby identity")?;
            self.standby = self.directory.standby()?;
        }
        let Some(standby) = self.standby else { return Ok(durable) };
        if self
            .original_journal_retries
            .as_mut()
            .is_some_and(|rereads| rereads.begins(shared.clock.now()))
            && let Some(own) = self.retry_original_journal(shared, turn)?
        {
            durable = own;
            self.directory.close_standby(standby)?;
        }
        let me = AcceptorId(shared.me.id);
        let requests = turn.iter().map(|(_, request)| request);
        match standby.switch((me, self.directory.storage_id()), durable.acceptor(), requests) {
            None => {}
            Some(Switch::Stay(own_epoch)) => {
                // If the open journal is that of the standby (replacement) identity, close it,
                // because its folder is about to be renamed.
                let own = self.original_journal_retries.is_none().then_some(durable);
                disk::retry_while_disk_full(|| {
                    self.directory.record_own_epoch(standby, own_epoch)
                })?;
                self.standby = Some(Standby { own_epoch, ..standby });
                durable =
                    if let Some(own) = own { own } else { self.replay_active_journal(shared)??.0 };
            }
            Some(Switch::Adopt) => {
                info!(storage = %standby.storage, "readmitted under a new identity");
                self.is_old_journal_intact = durable.acceptor().exclusion().is_some();
                drop(durable);
                disk::retry_while_disk_full(|| self.directory.adopt(standby))?;
                self.standby = None;
                self.original_journal_retries = None;
                return Ok(self.replay_active_journal(shared)??.0);
            }
        }
        durable.set_standby(standby);
        turn.retain(|(_, request)| standby.admits(me, request));
        Ok(durable)
    }

    /// Deletes the quarantined journal, whose votes are void in the acceptor's new epoch.
    fn delete_old_journal(&mut self, shared: &Shared) {
        if let Err(error) = self.directory.release_aside() {
            warn!(%error, "cannot delete the old journal");
        }
        if !self.is_old_journal_intact {
            disk::report_repaired_files(shared, 1);
        }
        self.damage_description = None;
        shared.disk.report().has_aside = false;
    }

    /// Tries to read the original journal again, and returns its acceptor on success.
    ///
    /// In that case, adds an `Identify` request from each proposer to `turn`, so that the replies
    /// tell the proposers that the original identity is back.
    fn retry_original_journal(
        &mut self,
        shared: &Shared,
        turn: &mut Turn,
    ) -> anyhow::Result<Option<Durable<Segments>>> {
        let (own, _) = match replay_journal_in(shared, &self.directory)? {
            Err(error) if error.is_damage() => return Ok(None),
            opened => opened?,
        };
        info!("the journal can be read again");
        self.original_journal_retries = None;
        turn.extend(shared.peers.known().proposers().into_iter().map(|proposer| {
            let message = ToAcceptor::Identify { nonce: 0 };
            (Caller::Peer, Request { from: proposer.node(), epoch: None, message })
        }));
        Ok(Some(own))
    }

    /// Opens the journal that is currently in use. That is the journal of the standby (replacement)
    /// identity while `original_journal_retries` is set, and otherwise the original journal.
    fn replay_active_journal(&mut self, shared: &Shared) -> anyhow::Result<ReplayResult> {
        let standby = self
            .original_journal_retries
            .map(|_| disk::retry_while_disk_full(|| self.directory.open_standby()));
        let standby = standby.transpose().context("make a standby identity")?;
        let mut opened = replay_journal_in(shared, standby.as_ref().unwrap_or(&self.directory))?;
        if let Ok((durable, _)) = &mut opened
            && (standby.is_some() || self.directory.has_damaged()?)
        {
            durable.after_damage();
            shared.disk.report().has_aside = !self.is_old_journal_intact;
            let description =
                "the journal was damaged, and stays until this acceptor is readmitted";
            self.damage_description.get_or_insert_with(|| description.to_owned());
        }
        Ok(opened)
    }
}

fn replay_journal_in(shared: &Shared, directory: &Directory) -> anyhow::Result<ReplayResult> {
    let config = shared.config();
    let settings = AcceptorConfig {
        me: AcceptorId(shared.me.id),
        cluster: config.cluster.name.clone(),
        storage: directory.storage_id(),
        page_bytes: config.acceptor.promise_page_bytes,
        accept_window_slots: config.acceptor.accept_window_slots,
        trim_slots: TRIM_SLOTS,
        asks_to_vote: config.acceptor.replace_on_root_disk || !directory.is_on_root_disk(),
    };
    let segments = disk::retry_while_disk_full(|| directory.segments(config.journal.segment_bytes));
    let segments = segments.context("open the acceptor's journal")?;
    let mut opened = Durable::open(settings, segments.observed_by(shared.metrics.sync_observer()));
    if let Ok((durable, _)) = &mut opened {
        durable.await_learners();
    }
    Ok(opened)
}

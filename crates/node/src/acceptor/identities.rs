//! Opens an acceptor's journal, or that of its standby identity while the own one is unreadable.
//! `paxos/standby.rs` decides when it switches between them.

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

const KEPT: &str = "the files stay until this acceptor can read them, or is readmitted";

type Opened = Result<(Durable<Segments>, Recovery), JournalError>;

/// Belongs to the acceptor's thread, and keeps its directory locked.
pub(super) struct Identities {
    pub(super) directory: Directory,
    standby: Option<Standby>,
    /// Present while the acceptor runs as its standby.
    rereads: Option<Rereads>,
    /// Why a journal is not in use, while one is not.
    pub(super) damage: Option<String>,
}

impl Identities {
    /// Opens the journal in `directory`. If it is damaged, opens the empty one of the standby.
    pub(super) fn open(shared: &Shared, directory: Directory) -> anyhow::Result<(Self, Opened)> {
        let mut this = Self { directory, standby: None, rereads: None, damage: None };
        let mut opened = this.replay(shared)?;
        let (directory, storage) = (&this.directory, this.directory.storage_id());
        if let Err(error) = &opened
            && error.is_damage()
            && may_repair(&directory.reader(), &directory.inventory()?.segments, storage)?
        {
            disk::note_damage(shared, this.damage.insert(format!("{error}; {KEPT}")).clone());
            this.rereads = Some(Rereads::after(shared.clock.now()));
            opened = this.replay(shared)?;
        }
        this.standby = this.directory.standby()?;
        anyhow::ensure!(
            this.standby.is_some() || this.rereads.is_none(),
            "cannot read the standby"
        );
        Ok((this, opened))
    }

    /// Returns the acceptor that must take `turn`.
    pub(super) fn before_turn(
        &mut self,
        shared: &Shared,
        mut durable: Durable<Segments>,
        turn: &mut Turn,
    ) -> anyhow::Result<Durable<Segments>> {
        if self.damage.is_some() && !durable.acceptor().needs_old_journal() {
            if let Err(error) = self.directory.release_aside() {
                warn!(%error, "cannot delete the damaged journal");
            }
            disk::note_repaired(shared, 1);
            (self.damage, shared.disk.report().has_aside) = (None, false);
        }
        let Some(standby) = self.standby else { return Ok(durable) };
        if self.rereads.as_mut().is_some_and(|it| it.begins(shared.clock.now()))
            && let Some(own) = self.resume(shared, turn)?
        {
            durable = own;
            self.directory.close_standby(standby)?;
        }
        let (me, requests) = (AcceptorId(shared.me.id), turn.iter().map(|(_, request)| request));
        match standby.switch((me, self.directory.storage_id()), durable.acceptor(), requests) {
            None => {}
            Some(Switch::Stay(own_epoch)) => {
                // The standby's journal must not be open while its folder gets another name.
                let own = self.rereads.is_none().then_some(durable);
                disk::until_space(|| self.directory.stay(standby, own_epoch))?;
                self.standby = Some(Standby { own_epoch, ..standby });
                durable = if let Some(own) = own { own } else { self.replay(shared)??.0 };
            }
            Some(Switch::Adopt) => {
                drop(durable);
                disk::until_space(|| self.directory.adopt(standby))?;
                (self.standby, self.rereads) = (None, None);
                return Ok(self.replay(shared)??.0);
            }
        }
        turn.retain(|(_, request)| standby.admits(me, request));
        Ok(durable)
    }

    /// The acceptor with its own journal, if that is readable. It tells the proposers in `turn`.
    fn resume(
        &mut self,
        shared: &Shared,
        turn: &mut Turn,
    ) -> anyhow::Result<Option<Durable<Segments>>> {
        let (own, _) = match replay(shared, &self.directory)? {
            Err(error) if error.is_damage() => return Ok(None),
            opened => opened?,
        };
        info!("the journal can be read again");
        self.rereads = None;
        turn.extend(shared.peers.known().proposers().into_iter().map(|proposer| {
            let message = ToAcceptor::Identify { nonce: 0 };
            (Caller::Peer, Request { from: proposer.node(), epoch: None, message })
        }));
        Ok(Some(own))
    }

    /// Opens the journal of the identity that runs.
    fn replay(&mut self, shared: &Shared) -> anyhow::Result<Opened> {
        let standby = self.rereads.map(|_| disk::until_space(|| self.directory.open_standby()));
        let standby = standby.transpose().context("make a standby identity")?;
        let mut opened = replay(shared, standby.as_ref().unwrap_or(&self.directory))?;
        if let Ok((durable, _)) = &mut opened
            && (standby.is_some() || self.directory.has_damaged()?)
        {
            durable.after_damage();
            shared.disk.report().has_aside = true;
            let aside = "the journal was damaged, and stays until this acceptor is readmitted";
            self.damage.get_or_insert_with(|| aside.to_owned());
        }
        Ok(opened)
    }
}

fn replay(shared: &Shared, directory: &Directory) -> anyhow::Result<Opened> {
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
    let segments = disk::until_space(|| directory.segments(config.journal.segment_bytes));
    let segments = segments.context("open the acceptor's journal")?;
    Ok(Durable::open(settings, segments.observed_by(shared.metrics.sync_observer())))
}

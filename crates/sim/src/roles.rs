//! Creates the nodes of each role, with the settings that the seed decides.

use std::time::Duration;

use paxosd_core::paxos::acceptor::AcceptorConfig;
use paxosd_core::paxos::coordinator::Coordinator;
use paxosd_core::paxos::gateway::{GatewayConfig, GatewaySettings};
use paxosd_core::paxos::journal::StorageError;
use paxosd_core::paxos::learner::{LearnerConfig, LearnerSettings};
use paxosd_core::paxos::proposer::{Proposer, ProposerConfig, ProposerSettings};
use paxosd_core::types::{AcceptorId, Incarnation, LearnerId, NodeId, ProposerId};
use rand::{Rng, RngExt};

use crate::acceptor_host::AcceptorHost;
use crate::gossip::CLOCK_MS;
use crate::host::{ClientHost, Host, SharedDisk, start_proposer};
use crate::learner_host::{LearnerHost, hash_of};
use crate::world::World;

pub(crate) const CLUSTER: &str = "sim";

impl World {
    pub(crate) fn new_proposer(&mut self, me: ProposerId) -> Host {
        let options = &self.options;
        let rng = self.rngs.node(me.node());
        let incarnation = Incarnation(rng.random_range(1..=u64::MAX));
        // A clock may be an hour off, and step between two lives.
        let clock_ms_at_zero = CLOCK_MS + rng.random_range(0..=3_600_000);
        let mut seed = [0; 32];
        rng.fill_bytes(&mut seed);
        let config = ProposerConfig {
            me,
            incarnation,
            cluster: CLUSTER.to_owned(),
            acceptors: self.acceptors(),
            learners: self.listed_learners(),
            limits: options.limits,
            clock_ms_at_zero,
            settings: ProposerSettings {
                heartbeat: options.heartbeat,
                timeout: options.timeout,
                resend: options.resend,
                drain: Duration::from_millis(500),
                window_slots: options.window_slots,
                spare_delay: options.spare_delay,
                batch_bytes_min: options.batch_bytes_min,
                batch_bytes_max: options.batch_bytes_max,
                batch_commands_max: options.batch_commands_max,
                queue_commands_max: options.queue_commands_max,
                queue_bytes_max: options.size_factor * (16 << 10),
                fill_slots_max: 1_000,
                replace_after: options.replace_after,
                format_max: self.programs.get(&me.node()).copied().unwrap_or_default(),
            },
        };
        let mut proposer = Proposer::new(config, self.now, seed).adapting();
        if self.holds_format() {
            proposer = proposer.polling_formats();
        }
        if options.edits_file {
            proposer.set_file(self.listing_of(me.node()));
        }
        start_proposer(
            proposer.with_command_bytes_max(options.command_bytes_max()),
            Coordinator::new(me, self.file_of(me.node()), Vec::new()),
            self.neighbours(me.node()).into_iter().collect(),
            self.known_to(me.node()),
            clock_ms_at_zero,
            self.now,
        )
    }

    pub(crate) fn new_acceptor(
        &mut self,
        me: AcceptorId,
        disk: SharedDisk,
    ) -> Result<Host, StorageError> {
        let storage = disk.borrow().id;
        let config = AcceptorConfig {
            me,
            cluster: CLUSTER.to_owned(),
            storage,
            page_bytes: self.options.page_bytes,
            accept_window_slots: self.options.accept_window_slots,
            trim_slots: self.options.trim_slots,
            asks_to_vote: true,
        };
        let known = self.known_to(me.node());
        let clock = (self.now, self.options.timeout);
        let most = self.options.journal_bytes_max;
        let host =
            AcceptorHost::start(config, disk, known, most, clock).map_err(StorageError::new)?;
        if let Some(durable) = host.durable().filter(|_| host.rereads.is_none()) {
            self.oracle.on_acceptor_start((me, storage), durable.acceptor());
        }
        Ok(Host::Acceptor(Box::new(host)))
    }

    pub(crate) fn new_learner(
        &mut self,
        me: LearnerId,
        disk: SharedDisk,
    ) -> Result<Host, StorageError> {
        let storage = disk.borrow().id;
        let nonce = self.rngs.node(me.node()).random_range(0..=u64::MAX / 2);
        let options = &self.options;
        let config = LearnerConfig {
            me,
            cluster: CLUSTER.to_owned(),
            storage,
            acceptors: self.acceptors(),
            first_nonce: nonce,
            clock: nonce,
            settings: LearnerSettings {
                window_slots: options.learner_window_slots,
                gap: options.resend / 2,
                fill_after: options.timeout * 2,
                resend: options.resend,
                report: options.heartbeat * 2,
                checkpoint_indices: options.checkpoint_indices,
                prompt_bytes: options.prompt_bytes,
                kept_bytes_max: LearnerSettings::kept_bytes_of(options.journal_bytes_max),
            },
        };
        let known = self.known_to(me.node());
        let has_rotted = disk.borrow().has_rotted;
        let disk_use = (self.options.entries_bytes, self.options.retention);
        let host = LearnerHost::start(config, disk, known, disk_use, self.now)?;
        let slot = host.learner().status().delivered_slot;
        let hash = host.learner().log().map_or(0, hash_of);
        if has_rotted {
            self.oracle.on_learner_wiped(me);
        }
        self.oracle.on_learner_start(me, slot, hash);
        Ok(Host::Learner(Box::new(host)))
    }

    pub(crate) fn new_client(&mut self, me: NodeId) -> Host {
        let config = GatewayConfig {
            me,
            settings: GatewaySettings {
                retry: self.options.resend * 2,
                in_flight_max: 64,
                message_bytes_max: self.options.size_factor * 1024,
            },
        };
        let mut seed = [0; 32];
        self.rngs.node(me).fill_bytes(&mut seed);
        let host =
            ClientHost::start(config, self.known_to(me), (self.now, self.options.timeout), seed);
        Host::Client(Box::new(host))
    }
}

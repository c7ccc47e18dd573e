//! Takes over the directory of a stopped etcd (ADR 0075). `paxosd_core::takeover` makes the
//! decisions, and `services::etcd::stopped` reads etcd's files.
//!
//! - `member` carries out the steps. `peers` exchanges the reports, and `reasons` explains a wait.
//! - `etcd_folders` and `staging` are the files of etcd and of the takeover. `disk` checks that
//!   they can be written.
//! - `member_list` and `setup` derive the members and the configuration from etcd's data.
//! - `listener` protects an empty member, and `check` is `--check`.

mod check;
mod disk;
mod etcd_folders;
mod listener;
mod member;
mod member_list;
mod peers;
mod reasons;
mod setup;
mod staging;

use std::path::Path;
use std::sync::Arc;

use paxosd_config::Env;
use paxosd_core::takeover::{Beginning, Decision, OwnFiles};
use paxosd_core::types::Role;

use self::etcd_folders::EtcdFolders;
use self::member::{Inputs, Member};
use self::member_list::{check_own_url, members_of};
use self::setup::Setup;
use self::staging::{Progress, Staging};
use super::stopped::StoppedEtcd;
use super::{DataDir, Flags, Members, fence, key};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::waiting_ports::Wait;

/// The files of etcd and of a takeover in one data directory.
pub(super) struct Takeover<'a> {
    dir: &'a DataDir,
    env: Env,
    folders: EtcdFolders,
    staging: Staging,
}

impl<'a> Takeover<'a> {
    pub(super) fn new(flags: &Flags, dir: &'a DataDir, env: Env) -> Self {
        let staging = Staging::beside_nodes(dir.nodes_dir(flags));
        Self { dir, env, folders: EtcdFolders::of(flags, dir), staging }
    }

    /// Whether the start must begin or continue a takeover. Fails if the member must not start.
    pub(super) fn is_needed(&self) -> Result<bool, Failure> {
        Ok(self.beginning()? != Beginning::Normal)
    }

    /// Runs the takeover, and returns the members of the new cluster. The caller holds the lock of
    /// the directory, and goes on as in a first start.
    pub(super) fn run(&self, flags: &mut Flags) -> Result<Members, Failure> {
        let progress = self.staging.read_progress()?;
        if let (Beginning::Finish, Some(decision)) = (self.beginning()?, &progress.decision) {
            return self.finish(decision, progress.member_id, flags);
        }
        self.check_writable(flags)?;
        let etcd = StoppedEtcd::open(self.dir.path(), self.folders.wal_dir.as_deref())?;
        let etcd = Arc::new(etcd.with_lease_checkpoints_of(flags));
        let decision = self.take_part(etcd.clone(), progress, flags)?;
        // `etcd` holds the locks until the files have been moved.
        self.finish(&decision, etcd.log().member_id, flags)
    }

    /// Returns the members with which a takeover would begin. Changes no file, and takes no lock.
    pub(super) fn preview_members(&self, flags: &Flags) -> Result<Members, Failure> {
        let progress = self.staging.read_progress()?;
        if let (Beginning::Finish, Some(decision)) = (self.beginning()?, &progress.decision) {
            return members_of(&decision.members, progress.member_id, flags);
        }
        let etcd = self.inspect_etcd()?;
        members_of(&etcd.log().members, etcd.log().member_id, flags)
    }

    /// Carries out `--check` for a start with these `members`.
    pub(super) fn check(&self, flags: &Flags, members: &Members) -> Result<(), Failure> {
        if self.beginning()? == Beginning::TakeOver {
            self.check_writable(flags)?;
            return check::check_takeover(&self.inspect_etcd()?, flags, self.dir, &self.env);
        }
        check::check_flags(&Setup::new(flags, members, self.dir, &self.env)?)?;
        let dir = self.dir.path().display();
        if self.own_files()? == OwnFiles::Absent && self.dir.restored_snapshot.is_none() {
            let message = format!("paxosd takes these flags, but {dir} has no data to take over");
            return Err(Failure::new(Exit::Refused, message)
                .hint("give it the --data-dir and the working directory of etcd"));
        }
        output::print_line(&format!("paxosd takes these flags, and starts with the data in {dir}."))
    }

    /// Fails if this empty member belongs to the cluster of other members. Call this before a
    /// member forms a cluster alone.
    pub(super) fn check_not_awaited(
        &self,
        flags: &Flags,
        members: &Members,
    ) -> Result<(), Failure> {
        let setup = Setup::new(flags, members, self.dir, &self.env)?;
        listener::check_nobody_calls(&setup, self.dir)
    }

    /// Deletes what a takeover has left. Call this when the files of the first start are complete.
    pub(super) fn clean_up(&self) {
        self.staging.remove();
    }

    /// Exchanges reports with the other members until this member may finish.
    fn take_part(
        &self,
        etcd: Arc<StoppedEtcd>,
        progress: Progress,
        flags: &Flags,
    ) -> Result<Decision, Failure> {
        let Self { dir, env, staging, .. } = self;
        let log = etcd.log();
        check_own_url(log, flags)?;
        etcd.check_v2_keys(flags)?;
        let setup = Setup::new(flags, &members_of(&log.members, log.member_id, flags)?, dir, env)?;
        setup.check_format()?;
        output::print_to_stderr(&format!(
            "taking over from etcd in {}: its log ends at index {} in term {}",
            dir.path().display(),
            log.position.index,
            log.position.term
        ));
        let inputs = Inputs { flags, env, dir, staging, etcd, setup: Arc::new(setup) };
        let steps = async { Member::open(inputs, progress).await?.run().await };
        block_on(Wait::TAKEOVER.until_signal(Box::pin(steps)))
    }

    /// Moves etcd's files aside, and prepares the directory for the nodes. The `decision` is
    /// stored, and each step can be repeated.
    fn finish(
        &self,
        decision: &Decision,
        own_id: u64,
        flags: &mut Flags,
    ) -> Result<Members, Failure> {
        let dir = self.dir;
        let failed = |error| dir.cannot_write_failure(&error);
        let members = members_of(&decision.members, own_id, flags)?;
        let setup = Setup::new(flags, &members, dir, &self.env)?;
        fence::create_final(dir.path()).map_err(failed)?;
        self.folders.move_aside()?;
        key::ensure_node_key_file(dir, &members, flags).map_err(failed)?;
        if decision.source == own_id {
            self.staging.install_import(&setup.config.node_dir(setup.node(Role::Learner)))?;
        } else {
            // The marker keeps the member from forming an empty cluster if the source is lost.
            dir.write_join_marker(&setup.own.name, flags).map_err(failed)?;
        }
        let warnings = member_list::warnings(&decision.members, flags);
        flags.warnings.extend(warnings);
        output::print_to_stderr(&format!(
            "took over from etcd; delete its files once the cluster works: {}",
            list_folders(&self.folders.moved())
        ));
        Ok(members)
    }

    /// Fails unless all folders can be written in which a takeover creates or moves files.
    fn check_writable(&self, flags: &Flags) -> Result<(), Failure> {
        let member = self.dir.path().join("member");
        let own = [self.dir.path(), self.dir.nodes_dir(flags), &member];
        disk::check_writable(own.into_iter().chain(self.folders.in_place()))
    }

    fn inspect_etcd(&self) -> Result<StoppedEtcd, Failure> {
        StoppedEtcd::inspect(self.dir.path(), self.folders.wal_dir.as_deref())
    }

    /// Asks the core what the start does about etcd's files, and turns a refusal into an error.
    fn beginning(&self) -> Result<Beginning, Failure> {
        let dir = self.dir.path();
        match Beginning::decide(self.folders.state(), self.own_files()?, fence::exists(dir)) {
            Beginning::RefuseTwoStores => {
                let message = format!("both etcd and paxosd have run in {}", dir.display());
                let folders = list_folders(&self.folders.in_place());
                Err(Failure::new(Exit::Refused, message)
                    .hint(format!("to keep paxosd's data, move away {folders}"))
                    .append_hint("to take over etcd's data instead, move away everything else"))
            }
            Beginning::RefuseMovedFiles => {
                let folders = list_folders(&self.folders.moved());
                let message = format!("the data of paxosd is missing in {}", dir.display());
                Err(Failure::new(Exit::Refused, message)
                    .hint(format!("etcd's files from before the takeover are in {folders}"))
                    .append_hint(
                        "to get the data from the other members, delete those files, and start \
                         with --initial-cluster-state existing",
                    ))
            }
            beginning @ (Beginning::Normal | Beginning::TakeOver | Beginning::Finish) => {
                Ok(beginning)
            }
        }
    }

    fn own_files(&self) -> Result<OwnFiles, Failure> {
        Ok(if !self.dir.is_before_first_start() {
            OwnFiles::Data
        } else if self.staging.read_progress()?.decision.is_some() {
            OwnFiles::Decision
        } else if self.dir.has_data_of_any_machine() {
            OwnFiles::Data
        } else {
            OwnFiles::Absent
        })
    }
}

fn list_folders(folders: &[impl AsRef<Path>]) -> String {
    let names: Vec<_> = folders.iter().map(|it| it.as_ref().display().to_string()).collect();
    names.join(" and ")
}

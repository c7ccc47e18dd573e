//! `paxosd recover`: founds a new cluster from the surviving data of a cluster that has lost a
//! majority of its acceptors.

use std::error::Error;
use std::{io, iter};

use paxosd_config::Env;
use paxosd_core::backup::Plan;
use paxosd_core::paxos::journal::Torn;
use paxosd_core::types::{AcceptorId, NewerFormat, Role};
use paxosd_storage::{BackupError, DiskError, Survivors, SurvivorsError, is_bad_sector};

use crate::args::RecoverArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::backup_file::{NEWER_DATA_HINT, describe_keys_and_leases};
use crate::services::restore::machines::ETCD_FLAGS_NOTE;
use crate::services::restore::{FoundingLearner, describe_plan};

/// The hint for a new cluster that has the same name as the old cluster.
const RENAME_CLUSTER_HINT: &str = "change `cluster.name` in the configuration of all \
    machines, so that no old node can join the new cluster";

/// The hint for a new cluster that has the same name as the old one, and is started with etcd's
/// flags. Such a cluster derives its name from the names of its first members, so these must be
/// renamed.
const RENAME_MEMBERS_HINT: &str = "move the old directories away, and give the members new names:
    paxosd init --restore NEW-NAME=PEER-URL,...
  That prints their flags. In place of its restore, run:
    paxosd recover OLD-DIR --config member.yaml --name NAME";

/// Reports the surviving data, asks for confirmation, and founds the new cluster.
pub(crate) fn recover(args: &RecoverArgs, env: &Env) -> Result<(), Failure> {
    let founder = FoundingLearner::begin(&args.founder, env)?;
    let found = Survivors::find(&args.places, founder.choices.indices, founder.now_ms)
        .map_err(survivors_error_to_failure)?;
    let epoch = &found.contents().epoch;
    let cluster = &founder.identity.cluster;
    if epoch.cluster == *cluster {
        let message = format!("the old cluster has the name `{cluster}` too");
        let hint =
            if founder.is_from_etcd_flags() { RENAME_MEMBERS_HINT } else { RENAME_CLUSTER_HINT };
        return Err(Failure::new(Exit::Refused, message).hint(hint));
    }
    founder.check_is_empty()?;
    let plan = founder.plan(&found.facts, &founder.read_old_data(&args.places))?;
    output::print_line(&describe_surviving_data(&found, &founder, &plan))?;
    if !args.yes && !ask_for_confirmation()? {
        return Err(Failure::new(Exit::Error, "nothing was changed"));
    }
    let broken = |error: BackupError| {
        let hint = if matches!(error, BackupError::Io(_)) {
            "check the disk and the mount; if the data is damaged, leave this directory out"
        } else {
            "try it without one of the learners"
        };
        Failure::new(Exit::Error, format!("the old data cannot be used: {error}")).hint(hint)
    };
    founder.restore_and_report(found.into_backup().map_err(broken)?, &plan, broken)?;
    if founder.is_from_etcd_flags() {
        output::print_to_stderr(ETCD_FLAGS_NOTE);
    }
    Ok(())
}

/// Returns the report for the operator: which data has survived, and which may be lost.
fn describe_surviving_data(found: &Survivors, founder: &FoundingLearner, plan: &Plan) -> String {
    let Survivors { learners, acceptors: (surviving, total), delivered, left_out, .. } = found;
    let oldest = found.oldest();
    let newest = found.contents().index;
    let mut lines = vec!["Found:".to_owned()];
    let learners = learners.iter();
    lines.extend(
        learners.map(|(name, index)| format!("  {name} with the values up to index {index}")),
    );
    lines.push(format!("  {surviving} of {total} acceptors"));
    lines.extend(found.torn.iter().map(|(name, Torn { position, reason, .. })| {
        format!("The last batch of {name} is left out. It has {reason}, at {position}.")
    }));
    if !found.damaged.is_empty() {
        lines.push(format!(
            "Damaged: {}. Such an acceptor counts as missing, but its intact votes are used. Such \
             a learner gives only the values after the last one that it has lost.",
            found.damaged.join(", ")
        ));
    }
    if !found.missing.is_empty() {
        lines.push("Missing acceptors:".to_owned());
        lines.extend(found.missing.iter().map(|id| format!("  {}", acceptor_name(*id, founder))));
    }
    let caution = "If a majority of the old acceptors still runs or can come back, answer no.";
    lines.extend([caution.to_owned(), String::new()]);
    let cluster = &founder.identity.cluster;
    lines.push(if oldest <= *delivered {
        format!("The new cluster `{cluster}` gets all values from index {oldest} to {delivered}.")
    } else {
        format!("The new cluster `{cluster}` gets no values from learners.")
    });
    if let Some(first) = found.first_undelivered {
        lines.push(format!(
            "It also gets values that only acceptors have, as index {first} to {newest}. They may \
             not have been confirmed."
        ));
        if first == delivered.next() {
            lines.push("Callers may have seen other values at these indices.".to_owned());
        }
    }
    if found.without_quorum > 0 {
        lines.push(format!(
            "Slots with fewer votes than a quorum: {}. The old cluster may have chosen other \
             writes there.",
            found.without_quorum
        ));
    }
    lines.push(format!("It gets {}.", describe_keys_and_leases(&found.keys)));
    lines.push("Newer values are lost, even if they were confirmed.".to_owned());
    lines.push("So are newer changes of keys and leases.".to_owned());
    if *left_out > 0 {
        let why = "An acceptor has some of them, but what came before them is missing.";
        lines.push(why.to_owned());
    }
    lines.push(describe_plan(plan, newest, found.keys.users(), founder.now_ms));
    lines.join("\n")
}

/// Returns a name for the old acceptor `id`: its name in the new configuration, else the default
/// name for that id, else the id itself.
fn acceptor_name(id: AcceptorId, founder: &FoundingLearner) -> String {
    let mut nodes = founder.config.nodes.iter();
    match nodes.find(|node| node.role == Role::Acceptor && AcceptorId(node.id) == id) {
        Some(node) => format!("{} (id {id})", node.name),
        None => founder
            .config
            .default_node_name(id.node())
            .unwrap_or_else(|| format!("the one with id {id}")),
    }
}

/// Prompts for confirmation on standard input. Returns `true` if the user agrees.
fn ask_for_confirmation() -> Result<bool, Failure> {
    output::print_bytes(b"\nBegin the new cluster? [y/N] ")?;
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    if read.map_err(|error| Failure::io("read the answer", &error))? == 0 {
        return Err(Failure::new(Exit::Error, "there was no input, so nothing was changed")
            .hint("in a script, add --yes"));
    }
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// Converts `error` into a failure with the matching exit code and hint.
fn survivors_error_to_failure(error: SurvivorsError) -> Failure {
    let hint = match &error {
        SurvivorsError::Majority { .. } => {
            "put the directories back, and start the old nodes; then ask `paxosd why`"
        }
        SurvivorsError::NoNode { .. } | SurvivorsError::Nothing => {
            "name the directories of the old acceptors and learners, or one that contains them"
        }
        SurvivorsError::Unidentified { .. } => {
            "copy its identity.json too; if that is lost, move this directory away"
        }
        SurvivorsError::Disk(DiskError::InUse { .. }) => "stop this node first",
        SurvivorsError::Strangers { .. } => "name only directories of one cluster",
        SurvivorsError::Unreadable { source, .. } if source.newer_format().is_some() => {
            NEWER_DATA_HINT
        }
        SurvivorsError::Disk(disk_error) if NewerFormat::is_cause_of(disk_error) => NEWER_DATA_HINT,
        SurvivorsError::Unreadable { .. } | SurvivorsError::Disk(_) if is_access_error(&error) => {
            "the data may be good: check the path, the user who runs this, and the mount"
        }
        SurvivorsError::Unreadable { .. } | SurvivorsError::Disk(_) => {
            "if it has the last copy, run its node once: that saves the intact data; otherwise \
             leave this directory out"
        }
        SurvivorsError::Behind { .. } | SurvivorsError::Newer(_) => "",
    };
    let is_refused = matches!(
        error,
        SurvivorsError::Majority { .. } | SurvivorsError::Disk(DiskError::InUse { .. })
    );
    let exit = if is_refused {
        Exit::Refused
    } else if matches!(error, SurvivorsError::Behind { .. }) {
        Exit::Usage
    } else {
        Exit::Error
    };
    let failure = Failure::new(exit, format!("{:#}", anyhow::Error::new(error)));
    if hint.is_empty() { failure } else { failure.hint(hint) }
}

/// Returns whether the operating system refused the read, for example because of permissions. The
/// data may then be intact. Returns `false` for a bad sector, which is real damage.
fn is_access_error(error: &SurvivorsError) -> bool {
    let error: &(dyn Error + 'static) = error;
    iter::successors(Some(error), |&error| error.source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.raw_os_error().is_some() && !is_bad_sector(cause))
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::journal::{Generation, JournalError, Position, StorageError};
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_damaged_data_may_be_left_out() {
        let system = |code: Errno| DiskError::Io {
            act: "open",
            path: "/old/learner1/lock".into(),
            source: code.into(),
        };
        let journal = |code| SurvivorsError::Unreadable {
            path: "/old/learner1".into(),
            source: JournalError::Storage {
                act: "read a segment",
                position: Position { generation: Generation::FIRST, offset: 0 },
                source: StorageError::new(system(code)),
            },
        };
        let damaged =
            DiskError::Damaged { path: "/old/learner1".into(), reason: "a wrong checksum".into() };
        for (error, is_damage) in [
            (SurvivorsError::Disk(system(Errno::ACCESS)), false),
            (SurvivorsError::Disk(system(Errno::ROFS)), false),
            (journal(Errno::ACCESS), false),
            (journal(Errno::IO), true),
            (SurvivorsError::Disk(damaged), true),
        ] {
            let failure = survivors_error_to_failure(error);
            let hint = failure.hint.clone().unwrap();
            assert_eq!(hint.contains("leave this directory out"), is_damage, "{failure}");
            assert_eq!(hint.contains("run its node once"), is_damage, "{failure}");
            assert_eq!(hint.contains("the mount"), !is_damage, "{failure}");
        }
    }
}

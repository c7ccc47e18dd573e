//! Compares the file with the settings that were fixed when the cluster was formed. A node uses the
//! stored settings, and reports each difference so that an operator can correct the file.

#[cfg(test)]
mod tests;

use paxosd_core::types::{AcceptorId, Epoch, LearnerId, LogLimits, Role};

use super::error::{ConfigError, ConfigErrors};
use super::locate::KeyPath;
use super::schema::Config;
use super::verdict::NodeIdentity;

/// A fixed limit whose value in the file differs from the cluster's.
pub(super) struct ChangedLimit {
    pub(super) path: KeyPath,
    /// The value in the file.
    pub(super) written: u64,
    /// The value with which the cluster was formed.
    pub(super) formed: u64,
}

impl Config {
    /// Returns how long learners remember sessions and idempotency keys in a cluster that is formed
    /// with this file.
    #[must_use]
    pub fn log_limits(&self) -> LogLimits {
        LogLimits {
            idempotency_window: self.limits.idempotency_window,
            session_window: self.limits.session_window,
            sessions_max: u64::try_from(self.limits.sessions_max).unwrap_or(u64::MAX),
        }
    }

    /// Checks that the file agrees with `epoch` about the acceptors, the member learners, and how
    /// long learners remember commands.
    ///
    /// # Errors
    /// One error for each difference, with what to write. The differing values in the file have no
    /// effect.
    pub fn agrees_with(&self, epoch: &Epoch) -> Result<(), ConfigErrors> {
        // If the replicated log records the machines, the configuration file may be out of date
        // about them, so its nodes are not compared.
        let nodes = self.node_mismatches(epoch).filter(|_| epoch.machines.is_none());
        ConfigErrors::ok_if_empty(nodes.chain(self.limit_mismatches(epoch)).collect())
    }

    /// Returns an error for each node whose membership or role in the file contradicts `epoch`.
    fn node_mismatches(&self, epoch: &Epoch) -> impl Iterator<Item = ConfigError> {
        let list = self.node_list_path();
        let mut errors = Vec::new();
        for (position, node) in (0..).zip(&self.nodes) {
            let formed = if epoch.acceptors.contains_key(&AcceptorId(node.id)) {
                Some(Role::Acceptor)
            } else if epoch.learners.contains(&LearnerId(node.id)) {
                Some(Role::Learner)
            } else {
                None
            };
            let message = match formed {
                Some(formed) if formed != node.role => format!(
                    "in this cluster, this id has the role {formed}; write `role: {formed}`, or \
                     use another id"
                ),
                None if node.role == Role::Acceptor => {
                    let name = self.machine_of(&node.name).map_or(&node.name, |it| &it.name);
                    format!(
                        "does not vote; let it vote with `paxosd members add {name}`, or remove it"
                    )
                }
                Some(_) | None => continue,
            };
            let mut error = self.source.error(&self.node_path(position), message);
            error.key = NodeIdentity::from(node).to_string();
            errors.push(error);
        }
        // Report each voting acceptor that the configuration does not list. A missing learner is
        // not an error, because the other nodes may know it from gossip.
        for acceptor in
            epoch.acceptors.keys().filter(|acceptor| self.node(acceptor.node()).is_none())
        {
            let name = self
                .default_node_name(acceptor.node())
                .map(|name| format!("the machine of {name}"));
            let name = name.unwrap_or_else(|| format!("the acceptor with id {acceptor}"));
            let message = format!("a voting member is missing; list {name} again");
            errors.push(self.source.error(&list, message));
        }
        errors.into_iter()
    }

    /// Compares the limits that were fixed when the cluster was formed, and returns an error for
    /// each one that differs between the configuration file and `epoch`.
    fn limit_mismatches(&self, epoch: &Epoch) -> impl Iterator<Item = ConfigError> {
        self.changed_limits(epoch.limits).map(|ChangedLimit { path, written, formed }| {
            let message = format!(
                "{written} has no effect, because the cluster was formed with {formed}; write \
                 {formed}"
            );
            self.source.error(&path, message)
        })
    }

    /// Returns each fixed limit of the file that differs from the limits `formed`.
    pub(super) fn changed_limits(&self, formed: LogLimits) -> impl Iterator<Item = ChangedLimit> {
        let here = self.log_limits();
        let limits = [
            ("idempotency_window", here.idempotency_window, formed.idempotency_window),
            ("session_window", here.session_window, formed.session_window),
            ("sessions_max", here.sessions_max, formed.sessions_max),
        ];
        let differing = limits.into_iter().filter(|(_, here, formed)| here != formed);
        differing.map(|(key, written, formed)| ChangedLimit {
            path: KeyPath::top("limits").key(key),
            written,
            formed,
        })
    }
}

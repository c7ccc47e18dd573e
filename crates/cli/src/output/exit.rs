//! The exit codes, and errors with the text and the hints that a person reads.

use std::process::ExitCode;
use std::{fmt, io};

use paxosd_client::{Error, ErrorKind};
use paxosd_config::{ConfigErrors, Location};
use paxosd_http::BindError;
use paxosd_storage::DiskError;

/// The exit codes, as `paxosd --help` lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// 0: done.
    Done,
    /// 1: something failed, or a node is unhealthy.
    Error,
    /// 2: the command line is wrong.
    Usage,
    /// 3: the operation is not possible now, and nothing was changed. Try again later.
    Unavailable,
    /// 4: the operation was refused, and will be refused again until something is changed.
    Refused,
    /// 5: the outcome is unknown. The change may have been applied, or may still be applied.
    Unknown,
    /// The exit code of the command that `paxosd lock` has run.
    Command(u8),
}

impl Exit {
    /// The exit code of the process.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Error => 1,
            Self::Usage => 2,
            Self::Unavailable => 3,
            Self::Refused => 4,
            Self::Unknown => 5,
            Self::Command(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The hint for when no node could be reached.
pub(crate) const IS_CLUSTER_RUNNING_HINT: &str = "is the cluster running? --url or \
    PAXOSD_ENDPOINTS says where it is. If you have no cluster yet, `paxosd dev` starts one here";

/// The hint for when a node's certificate was rejected.
pub(crate) const WRONG_CERTIFICATE_HINT: &str = "PAXOSD_CA_FILE, or tls.ca_file in the \
    configuration, must name the certificate of the nodes' CA; `paxosd certs DIR` renews those of \
    the nodes";

/// Why a subcommand failed: its exit code, and the message and hints for the user.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// What happened, for people to read. It may have several lines, of which all but the first are
    /// indented. If it is empty, nothing is printed, because the command has already reported the
    /// problem.
    pub(crate) message: String,
    /// What the user can do about it.
    pub(crate) hint: Option<String>,
    /// The error of the client library, if a call to the nodes caused this failure.
    pub(crate) cause: Option<Error>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None, cause: None }
    }

    /// Returns the failure "cannot `act`: `error`" for an error of the operating system.
    pub(crate) fn io(act: impl fmt::Display, error: &io::Error) -> Self {
        Self::new(Exit::Error, format!("cannot {act}: {error}"))
    }

    /// Sets the hint, and replaces any earlier hints.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Whether this failure was caused by a client error of this `kind`.
    pub(crate) fn has_error_kind(&self, kind: ErrorKind) -> bool {
        self.cause.as_ref().is_some_and(|error| error.kind() == kind)
    }

    /// Returns the body of the node's error response, if there was one.
    pub(crate) fn response_body(&self) -> Option<&[u8]> {
        self.cause.as_ref()?.json()
    }

    /// Prepends `outcome` to the message as its first line. The previous message follows as the
    /// reason.
    pub(crate) fn with_headline(mut self, outcome: &str) -> Self {
        self.message = format!("{outcome}\n  {}", self.message);
        self
    }

    /// Adds a hint before the existing hints.
    pub(crate) fn prepend_hint(mut self, hint: String) -> Self {
        match self.hint.take() {
            Some(second) => self.hint(hint).append_hint(&second),
            None => self.hint(hint),
        }
    }

    /// Adds a hint after the existing hints.
    pub(crate) fn append_hint(self, hint: &str) -> Self {
        let hint = match &self.hint {
            Some(first) => format!("{first}\n  hint: {hint}"),
            None => hint.to_owned(),
        };
        self.hint(hint)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<ConfigErrors> for Failure {
    fn from(errors: ConfigErrors) -> Self {
        // A wrong option, such as an unknown name, is not a mistake in the file.
        if errors.iter().all(|error| error.place == Location::CommandLine) {
            let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
            return Self::new(Exit::Error, messages.join("\n  "));
        }
        // Editors and other tools look for `file:line:column` at the beginning of a line, so these
        // lines are not indented.
        Self::new(Exit::Error, format!("the configuration has errors:\n{errors}"))
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        let is_taken = matches!(error.downcast_ref(), Some(BindError::Taken { .. }))
            || matches!(error.downcast_ref(), Some(DiskError::InUse { .. }));
        let exit = if is_taken { Exit::Refused } else { Exit::Error };
        Self::new(exit, format!("{error:#}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_prints_its_hint_on_a_line_of_its_own() {
        let failure = Failure::new(Exit::Refused, "the port is taken").hint("stop its owner");
        assert_eq!(failure.to_string(), "the port is taken\n  hint: stop its owner");
    }
}

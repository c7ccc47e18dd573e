//! Calls commands and functions in the deploy script.
//!
//! A request is a list of fields, each ended by a NUL byte: the mode, the command's standard input,
//! the number of words, and the words. The reply has three such fields: the exit code, the standard
//! output and the standard error. Only the mode `read` captures the output.

use std::io::{self, BufRead, Write};

use crate::objects::Objects;
use crate::observer::{AskNodes, Question};

/// Ends each response in the output of the function `ask_nodes`.
const RESPONSE_END: char = '\u{1e}';

/// The exit code of the script for an error.
pub(super) const FAILED: u8 = 1;
/// The exit code of the script if Kubernetes does not respond.
pub(super) const UNAVAILABLE: u8 = 3;
/// The exit code of the script for a change that it refuses.
pub(super) const REFUSED: u8 = 4;

/// Why the run ends before its last step.
#[derive(Debug)]
pub(super) enum Abort {
    /// The script should run this command, which prints a message and exits.
    Command(Vec<String>),
    /// The script should exit with this code. Everything has been printed.
    Exit(u8),
    /// The script has ended, for example because a command has failed.
    Ended(io::Error),
}

impl Abort {
    /// Exits with `code`, after printing the message `key` of `scripts/lib/messages.sh`.
    pub(super) fn message(code: u8, key: &str, arguments: &[&str]) -> Self {
        let code = code.to_string();
        Self::Command(["fail", &code, key].iter().chain(arguments).map(|&it| it.into()).collect())
    }

    /// Reports a wrong command line with the message `key`.
    pub(super) fn usage(key: &str, arguments: &[&str]) -> Self {
        Self::Command(["usage_error", key].iter().chain(arguments).map(|&it| it.into()).collect())
    }
}

/// The result of a command whose output was captured.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) is_success: bool,
    pub(super) stdout: String,
    stderr: String,
}

impl Reply {
    /// Returns the last line of the standard error, without control characters.
    pub(super) fn last_error(&self) -> String {
        let line = self.stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        line.trim().replace(char::is_control, "?")
    }

    /// Returns whether Kubernetes has refused the call for lack of a permission.
    pub(super) fn is_forbidden(&self) -> bool {
        self.stderr.contains("(Forbidden)")
    }

    /// Returns the standard output, or aborts with `code` and the message `key` about the error.
    pub(super) fn or_abort(self, code: u8, key: &str) -> Result<String, Abort> {
        if self.is_success {
            Ok(self.stdout)
        } else {
            Err(Abort::message(code, key, &[&self.last_error()]))
        }
    }
}

/// The connection to the script.
pub(super) struct Shell<'s> {
    replies: &'s mut dyn BufRead,
    requests: &'s mut dyn Write,
    pub(super) namespace: &'s str,
}

impl<'s> Shell<'s> {
    pub(super) fn new(
        replies: &'s mut dyn BufRead,
        requests: &'s mut dyn Write,
        namespace: &'s str,
    ) -> Self {
        Self { replies, requests, namespace }
    }

    /// Runs a command, and shows its output. If it fails, the script ends with its exit code.
    pub(super) fn run(&mut self, words: &[&str]) -> Result<(), Abort> {
        self.run_on("", words)
    }

    /// Like [`Shell::run`], with `input` as the command's standard input.
    pub(super) fn run_on(&mut self, input: &str, words: &[&str]) -> Result<(), Abort> {
        self.call("run", input, words).map(drop)
    }

    /// Like [`Shell::run`], for a `function` with a list of arguments.
    pub(super) fn run_with(
        &mut self,
        function: &str,
        arguments: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<(), Abort> {
        let arguments: Vec<_> = arguments.into_iter().collect();
        self.run(&command(function, &arguments))
    }

    /// Runs a command, shows its output, and returns whether it has succeeded.
    pub(super) fn attempt(&mut self, words: &[&str]) -> Result<bool, Abort> {
        Ok(self.call("attempt", "", words)?.is_success)
    }

    /// Runs a command on `input`, and captures its output.
    pub(super) fn capture(&mut self, input: &str, words: &[&str]) -> Result<Reply, Abort> {
        self.call("read", input, words)
    }

    /// Returns what a command prints, without the final line break. A failure counts as no output.
    pub(super) fn read(&mut self, words: &[&str]) -> Result<String, Abort> {
        let reply = self.capture("", words)?;
        Ok(if reply.is_success { reply.stdout.trim_end().to_owned() } else { String::new() })
    }

    /// Prints the message `key` of `scripts/lib/messages.sh`.
    pub(super) fn say(&mut self, key: &str, arguments: &[&str]) -> Result<(), Abort> {
        self.run(&[&["say", key], arguments].concat())
    }

    /// Prints the message `key` to standard error, after the name of the script.
    pub(super) fn warn(&mut self, key: &str, arguments: &[&str]) -> Result<(), Abort> {
        self.run(&[&["warn", key], arguments].concat())
    }

    /// Returns the message `key` in the user's language.
    pub(super) fn text(&mut self, key: &str, arguments: &[&str]) -> Result<String, Abort> {
        self.read(&[&["text", key], arguments].concat())
    }

    /// Calls `kubectl get` in the namespace, for objects that need not exist.
    pub(super) fn try_get(&mut self, what: &[&str]) -> Result<Reply, Abort> {
        let options = ["-n", self.namespace, "--ignore-not-found", "--request-timeout=30s"];
        self.capture("", &[&["kubectl", "get"], what, &options, &["-o", "json"]].concat())
    }

    /// Returns the objects that `kubectl get` lists. Aborts if Kubernetes does not respond.
    pub(super) fn get(&mut self, what: &[&str]) -> Result<Objects, Abort> {
        parse_objects(&self.try_get(what)?.or_abort(UNAVAILABLE, "kubernetes_silent")?)
    }

    /// Tells the script that all steps are done.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.send("done", "", &[])
    }

    /// Makes the script exit.
    pub(super) fn abort(mut self, abort: Abort) -> io::Result<()> {
        let words = match abort {
            Abort::Command(words) => words,
            Abort::Exit(code) => vec!["exit".to_owned(), code.to_string()],
            Abort::Ended(error) => return Err(error),
        };
        self.send("run", "", &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn call(&mut self, mode: &str, input: &str, words: &[&str]) -> Result<Reply, Abort> {
        let mut exchange = || {
            self.send(mode, input, words)?;
            let is_success = self.read_field()? == "0";
            Ok(Reply { is_success, stdout: self.read_field()?, stderr: self.read_field()? })
        };
        exchange().map_err(Abort::Ended)
    }

    fn send(&mut self, mode: &str, input: &str, words: &[&str]) -> io::Result<()> {
        let count = words.len().to_string();
        for field in [mode, input, &count].iter().chain(words) {
            self.requests.write_all(field.replace('\0', "?").as_bytes())?;
            self.requests.write_all(b"\0")?;
        }
        self.requests.flush()
    }

    fn read_field(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        self.replies.read_until(0, &mut bytes)?;
        if bytes.pop() != Some(0) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl AskNodes for Shell<'_> {
    /// Runs `paxosd get` in each pod. If the script has ended, the next call reports that.
    async fn ask(&mut self, questions: &[Question<'_>]) -> Vec<Option<String>> {
        if questions.is_empty() {
            return Vec::new();
        }
        let words = questions.iter().flat_map(|it| [it.deployment, &it.node.name, it.path]);
        let reply = self.capture("", &command("ask_nodes", &words.collect::<Vec<_>>()));
        let output = reply.map_or_default(|reply| reply.stdout);
        let bodies = output.split_terminator(RESPONSE_END);
        bodies.map(|body| (!body.is_empty()).then(|| body.to_owned())).collect()
    }
}

/// Returns the words that call `function` with `arguments`.
pub(super) fn command<'w>(function: &'w str, arguments: &'w [impl AsRef<str>]) -> Vec<&'w str> {
    [function].into_iter().chain(arguments.iter().map(AsRef::as_ref)).collect()
}

/// Parses what kubectl has printed.
pub(super) fn parse_objects(text: &str) -> Result<Objects, Abort> {
    Objects::parse(text)
        .map_err(|error| Abort::message(FAILED, "unreadable_objects", &[&error.to_string()]))
}

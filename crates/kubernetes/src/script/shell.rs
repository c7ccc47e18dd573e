//! Runs commands and functions in the deploy script, through standard input and output.
//!
//! A request is a list of fields, each ended by a NUL byte: the mode, the command's standard input,
//! the number of words, and the words. The reply has three such fields: the exit code, the standard
//! output and the standard error. Only the mode `read` captures the output.

use std::io::{self, BufRead as _, Write as _};

use crate::api::ApiError;

/// The exit code of the script for an error.
pub(super) const FAILED: u8 = 1;
/// The exit code of the script if Kubernetes does not respond.
pub(super) const UNAVAILABLE: u8 = 3;
/// The exit code of the script for a change that it refuses.
pub(super) const REFUSED: u8 = 4;

/// The command with which the script exits before the last step.
#[derive(Debug)]
pub(super) struct Abort(Vec<String>);

pub(super) type Result<T = ()> = std::result::Result<T, Abort>;

impl Abort {
    pub(super) fn command(words: &[&str]) -> Self {
        Self(words.iter().map(|&word| word.to_owned()).collect())
    }

    /// Exits with `code`, after printing the message `key` of `scripts/lib/messages.sh`.
    pub(super) fn message(code: u8, key: &str, arguments: &[&str]) -> Self {
        Self::command(&[&["fail", &code.to_string(), key], arguments].concat())
    }

    /// Exits with `code`. Everything has been printed.
    pub(super) fn exit(code: u8) -> Self {
        Self::command(&["exit", &code.to_string()])
    }
}

impl From<ApiError> for Abort {
    fn from(error: ApiError) -> Self {
        let key = if error.reason.is_empty() { "kubernetes_silent" } else { "call_refused" };
        Self::message(UNAVAILABLE, key, &[&error.to_string()])
    }
}

/// Runs a command, and shows its output. If it fails, the script ends with its exit code.
pub(super) fn run(words: &[&str]) -> Result {
    run_on("", words)
}

/// Like [`run`], with `input` as the command's standard input.
pub(super) fn run_on(input: &str, words: &[&str]) -> Result {
    call("run", input, words).map(drop).map_err(|_| Abort::exit(FAILED))
}

/// Runs a command, shows its output, and returns whether it has succeeded.
pub(super) fn attempt(words: &[&str]) -> bool {
    call("attempt", "", words).is_ok_and(|reply| reply.is_ok())
}

/// Runs a command on `input`. Returns its output, or the last line of its standard error.
pub(super) fn capture(input: &str, words: &[&str]) -> std::result::Result<String, String> {
    call("read", input, words).map_err(|error| error.to_string())?
}

/// Returns what a command prints, without the final line break. A failure counts as no output.
pub(super) fn read(words: &[&str]) -> String {
    capture("", words).unwrap_or_default().trim_end().to_owned()
}

/// Pauses before the next observation. The script sleeps, so that no wait outlasts the script.
pub(super) fn pause() -> Result {
    run(&["sleep", "0.5"])
}

/// Prints the message `key` of `scripts/lib/messages.sh`.
pub(super) fn say(key: &str, arguments: &[&str]) -> Result {
    run(&[&["say", key], arguments].concat())
}

/// Prints the message `key` to standard error, after the name of the script.
pub(super) fn warn(key: &str, arguments: &[&str]) -> Result {
    run(&[&["warn", key], arguments].concat())
}

/// Returns `first`, followed by the words `rest`.
pub(super) fn words<'w>(
    first: &[&'w str],
    rest: impl IntoIterator<Item = &'w (impl AsRef<str> + ?Sized + 'w)>,
) -> Vec<&'w str> {
    first.iter().copied().chain(rest.into_iter().map(AsRef::as_ref)).collect()
}

/// Tells the script how the run ends.
pub(super) fn finish(outcome: Result) -> io::Result<()> {
    match outcome {
        Ok(()) => send("done", "", &[]),
        Err(Abort(command)) => send("run", "", &words(&[], &command)),
    }
}

fn call(
    mode: &str,
    input: &str,
    words: &[&str],
) -> io::Result<std::result::Result<String, String>> {
    send(mode, input, words)?;
    let (code, stdout, stderr) = (read_field()?, read_field()?, read_field()?);
    let error = stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
    Ok(if code == "0" { Ok(stdout) } else { Err(error.trim().replace(char::is_control, "?")) })
}

fn send(mode: &str, input: &str, words: &[&str]) -> io::Result<()> {
    let mut requests = io::stdout().lock();
    for field in [mode, input, &words.len().to_string()].iter().chain(words) {
        write!(requests, "{}\0", field.replace('\0', "?"))?;
    }
    requests.flush()
}

fn read_field() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().lock().read_until(0, &mut bytes)?;
    bytes.pop_if(|last| *last == 0).ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

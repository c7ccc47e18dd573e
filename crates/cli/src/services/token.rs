//! Generates tokens and node keys, reads token files, and adds callers to them.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use paxosd_http::access::Tokens;
use paxosd_node::access::NamedFile;
use uuid::Uuid;

use crate::output::exit::{Exit, Failure};

/// The comment at the top of a new token file.
const TOKEN_FILE_HEADER: &str = "\
# Who may call the nodes of the cluster. The setting api.tokens_file names this file, and running
# nodes follow it. `paxosd token` adds an entry; remove one, and its token is worth nothing.
#
# may: read (values, and the state of the nodes), write, administer, backup, monitor
# prefixes, read_prefixes: the only keys that the caller reaches
";

/// Returns the text and the entries of the token file `file`.
pub(crate) fn read_token_file(file: &Path) -> Result<(String, Tokens), Failure> {
    let path = file.display().to_string();
    let text = NamedFile::new("", &path, None).text();
    let text = text.map_err(|error| Failure::new(Exit::Error, error))?;
    let tokens = Tokens::parse(&text)
        .map_err(|error| Failure::new(Exit::Error, format!("{path}: {error}")))?;
    Ok((text, tokens))
}

/// Generates a random token or key.
pub(crate) fn generate_secret() -> String {
    // Each UUID contains 122 random bits from the operating system.
    format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// Adds `line` to the tokens in `file`, which may not exist yet.
pub(crate) fn append_to_token_file(file: &Path, line: &str) -> Result<(), Failure> {
    let failure = |act: &str, error| Failure::io(format_args!("{act} {}", file.display()), &error);
    let old = match fs::read_to_string(file) {
        Ok(text) => text.replace('\u{feff}', ""),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            let message = format!("{}: it is not a text in UTF-8", file.display());
            return Err(Failure::new(Exit::Error, message).hint("save it as UTF-8, and try again"));
        }
        Err(error) => return Err(failure("read", error)),
    };
    let refuse = |error: &dyn std::fmt::Display| {
        Failure::new(Exit::Refused, format!("{}: {error}", file.display()))
    };
    Tokens::parse(&old).map_err(|error| refuse(&error))?;
    let head = if old.is_empty() { TOKEN_FILE_HEADER } else { "" };
    let gap = if old.is_empty() || old.ends_with('\n') { "" } else { "\n" };
    let new = format!("{head}{gap}{line}");
    Tokens::parse(&format!("{old}{new}")).map_err(|error| refuse(&error))?;
    // Append in a single write, so that a node that reads the file concurrently sees it with or
    // without the new line.
    let mut opened = File::options()
        .append(true)
        .create(true)
        .open(file)
        .map_err(|error| failure("open", error))?;
    opened
        .write_all(new.as_bytes())
        .and_then(|()| opened.sync_all())
        .map_err(|error| failure("write", error))
}

#[cfg(test)]
mod tests {
    use paxosd_http::Permission;

    use super::*;

    #[test]
    fn an_entry_is_added_and_the_rest_of_the_file_stays() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tokens.yaml");
        append_to_token_file(&file, &Tokens::line("one", "1", &[Permission::Read])).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.starts_with(TOKEN_FILE_HEADER), "{text}");
        // Simulate a manual edit that leaves no final newline.
        fs::write(&file, format!("{text}# mine")).unwrap();
        append_to_token_file(&file, &Tokens::line("two", "2", &[Permission::Write])).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("# mine\n- {name: \"two\""), "{text}");
        let again = append_to_token_file(&file, &Tokens::line("one", "3", &[Permission::Read]))
            .unwrap_err();
        assert!(again.exit == Exit::Refused && again.message.contains("called `one`"), "{again}");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}

//! Helpers for the commands that print a stream of pages: `read` and `events`.

use paxosd_client::Notice;

use crate::output;

pub(crate) fn tell(notice: Notice<'_>) {
    if let Notice::Disconnected(error) = notice {
        output::complain(&format!("{error}\n  waiting for a node that answers"));
    } else {
        output::complain("a node answers again");
    }
}

/// A value keeps the line breaks between its tokens, and JSON has no others.
pub(crate) fn on_one_line(json: &[u8]) -> Vec<u8> {
    let flat = |byte: &u8| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte };
    json.trim_ascii_end().iter().map(flat).chain([b'\n']).collect()
}

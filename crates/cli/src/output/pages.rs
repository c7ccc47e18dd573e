//! Helpers for the commands that print a stream of pages: `read` and `events`.

use paxosd_client::Notice;

use crate::output;

/// Reports on standard error that a stream has lost or regained its connection.
pub(crate) fn report_connection_change(notice: Notice<'_>) {
    if let Notice::Disconnected(error) = notice {
        output::print_to_stderr(&format!("{error}\n  waiting for a node that answers"));
    } else {
        output::print_to_stderr("a node answers again");
    }
}

/// Returns `json` as a single line with a final newline. A stored value keeps the line breaks
/// between its tokens. Replacing them is safe, because JSON strings cannot contain raw line breaks.
pub(crate) fn json_on_one_line(json: &[u8]) -> Vec<u8> {
    let flat = |byte: &u8| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte };
    json.trim_ascii_end().iter().map(flat).chain(*b"\n").collect()
}

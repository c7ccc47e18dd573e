//! Warns that a restored or recovered cluster may get a node key that was replaced long ago.

use super::FoundingLearner;
use crate::output;

impl FoundingLearner {
    /// Prints a note if the nodes authenticate each other with the key in a file. A restore changes
    /// one machine, so it cannot give all machines a new key.
    ///
    /// With etcd's flags, the key comes from the token instead, and the first start warns.
    pub(super) fn print_node_key_note(&self) {
        let file = &self.config.api.node_key_file;
        if file.is_empty() || self.is_from_etcd_flags() {
            return;
        }
        output::print_to_stderr(&format!(
            "note: the new cluster accepts the key of the nodes in {file}. If that file is an old \
             copy, a replaced key works again\n  hint: unless `paxosd init --restore` has just \
             made it, give all machines the same new key from `paxosd token` before you start them"
        ));
    }
}

//! The peers that the only member of a cluster is told to join, although they are not its members.
//!
//! `paxosd etcd` passes them to the running machine in the generated configuration. They are
//! comments instead of a setting, because older binaries would reject a new key.

use paxosd_core::types::machines::PeerAddress;

use super::schema::Config;
use super::url::Url;

/// The prefix of a YAML comment with the URL of one listed peer.
const LISTED_PEER_PREFIX: &str = "# paxosd reads this line. Listed, but not added yet: ";

impl Config {
    /// Returns the comment, with its line end, that names the listed peer at `address`.
    #[must_use]
    pub fn listed_peer_comment(address: &PeerAddress, is_https: bool) -> String {
        format!("{LISTED_PEER_PREFIX}{}\n", Url::at(address, is_https))
    }

    /// Returns the addresses in the file's comments from [`Config::listed_peer_comment`].
    #[must_use]
    pub fn listed_peers(&self) -> Vec<PeerAddress> {
        let urls = self.text().lines().filter_map(|line| line.strip_prefix(LISTED_PEER_PREFIX));
        urls.filter_map(|url| url.parse().ok()).map(Url::peer_address).collect()
    }
}

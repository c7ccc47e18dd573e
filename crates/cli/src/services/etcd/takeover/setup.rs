//! Derives the configuration and the credentials with which a member runs before its first start.

use paxosd_config::{Config, Env, MachineConfig, NodeConfig};
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_core::types::{FormatVersion, Role};
use paxosd_http::access::NodeKeys;
use paxosd_node::access::{self, Access};

use crate::output::exit::{Exit, Failure};
use crate::services::etcd::{DataDir, Flags, Members, auto_tls, config_from_flags, key};

/// The configuration that the flags give for a list of members.
pub(super) struct Setup {
    pub(super) config: Config,
    /// This member's entry in `config`.
    pub(super) own: MachineConfig,
    /// The flags after their translation, with its warnings.
    pub(super) flags: Flags,
    /// The text of the file with the key of the nodes, which may not be stored yet.
    node_keys: String,
}

impl Setup {
    /// Translates `flags` as the first start will. Changes no file.
    pub(super) fn new(
        flags: &Flags,
        members: &Members,
        dir: &DataDir,
        env: &Env,
    ) -> Result<Self, Failure> {
        let mut flags = flags.clone();
        let mut config = config_from_flags(&mut flags, members, dir, env)?;
        dir.nodes_dir(&flags).clone_into(&mut config.data_dir);
        let own = config.machine(&members.own_machine_name());
        let own = own.expect("the configuration has all members").clone();
        let node_keys = key::stored_or_derived_keys(dir, &flags);
        Ok(Self { config, own, flags, node_keys })
    }

    /// Fails if the configuration forbids the format version that a takeover needs.
    pub(super) fn check_format(&self) -> Result<(), Failure> {
        let needed = FormatVersion::TERMS.get();
        if self.config.cluster.format_max >= u64::from(needed) {
            return Ok(());
        }
        Err(Failure::new(Exit::Refused, format!("a takeover needs format version {needed}"))
            .hint("remove PAXOSD__CLUSTER__FORMAT_MAX"))
    }

    /// Returns this member's node with `role`.
    pub(super) fn node(&self, role: Role) -> &NodeConfig {
        self.config.named(&self.own.node_name(role)).expect("a machine has a node of each role")
    }

    /// Whether the members authenticate each other with a CA of the operator, and not with a key
    /// that derives from their token.
    pub(super) fn has_peer_ca(&self) -> bool {
        self.config.api.node_key_file.is_empty()
    }

    /// Returns a short digest of the key of the nodes, which an operator can compare.
    pub(super) fn node_key_digest(&self) -> String {
        format!("{:06x}", xxh3_64(self.node_keys.trim().as_bytes()) >> 40)
    }

    /// Writes the automatic certificates that the flags ask for, and loads all credentials. The
    /// key of the nodes is not stored, so that the next start can have another token.
    pub(super) fn load_access(&self, dir: &DataDir) -> Result<Access, Failure> {
        auto_tls::write_auto_certificates_for(&self.node_keys, &self.flags, dir, &self.own)
            .map_err(|error| dir.cannot_write_failure(&error))?;
        self.read_access()
    }

    /// Loads the credentials from the files that exist.
    pub(super) fn read_access(&self) -> Result<Access, Failure> {
        let invalid = |why: String| Failure::new(Exit::Error, why);
        let mut config = self.config.clone();
        config.api.node_key_file.clear();
        let mut found = access::read(&config, Some(self.node(Role::Client))).map_err(invalid)?;
        if !self.has_peer_ca() {
            let keys = NodeKeys::parse(&self.node_keys);
            found.guard.keys = Some(keys.map_err(|error| invalid(format!("node.key: {error}")))?);
        }
        Ok(Access::new(found))
    }
}

//! The rules for `callers.separate`. With that setting, each port of a machine has its own listen
//! addresses, certificate and CA, as in etcd (ADR 0054).

use serde_json::json;

use super::locate::KeyPath;
use super::machines::MachineConfig;
use super::schema::{Callers, Config, TlsMode};
use super::url::Url;

impl Config {
    /// The name of the configuration file that `paxosd etcd` generates from etcd's flags.
    pub const FROM_FLAGS: &str = "from-flags.yaml";

    /// Whether `paxosd etcd` generated this configuration from etcd's flags.
    #[must_use]
    pub fn is_from_flags(&self) -> bool {
        self.source.file.ends_with(Self::FROM_FLAGS)
    }

    /// Whether the node key is that of `paxosd etcd`. Such a key may follow from a public token,
    /// and removed members keep it, so it does not identify a node by itself.
    #[must_use]
    pub fn has_derived_node_key(&self) -> bool {
        let file = std::path::Path::new(&self.api.node_key_file);
        // The file that `--print-config` prints names the same key.
        let is_printed = self.callers.separate && file == self.data_dir.join("node.key");
        !self.api.node_key_file.is_empty() && (self.is_from_flags() || is_printed)
    }

    /// Whether the callers' port uses TLS, unless `listen_urls` gives a scheme for it.
    #[must_use]
    pub const fn callers_encrypt(&self) -> bool {
        let Callers { separate, certificate_file, .. } = &self.callers;
        let file = if *separate { certificate_file } else { &self.tls.ca_file };
        !file.is_empty()
    }

    /// Serializes the settings that must be equal on all machines, as input for a digest.
    pub(super) fn serialize_shared_settings(&self) -> String {
        let peer_address = |machine: &MachineConfig| {
            (machine.number(), machine.host.clone(), machine.open_peer_port())
        };
        let mut machines: Vec<_> = self.machines.iter().map(peer_address).collect();
        machines.sort_unstable();
        json!([machines, self.election, self.keys, self.limits.frame_bytes_max]).to_string()
    }

    /// Returns the path and message of each mistake in the `callers` section and in the machines'
    /// listen URLs.
    pub(super) fn callers_errors(&self) -> Vec<(KeyPath, String)> {
        let section_error = self
            .callers_section_error()
            .map(|message| (KeyPath::top("callers"), message.to_owned()));
        let mut errors = Vec::from_iter(section_error);
        for (position, machine) in self.machines.iter().enumerate() {
            for (key, urls) in machine.listen_url_lists() {
                let error = Url::all_in(urls).find_map(|url| self.listen_url_error(key, &url));
                let error = error.or_else(|| mixed_schemes_error(urls));
                errors.extend(
                    error.map(|message| (self.node_list_path().item(position).key(key), message)),
                );
            }
        }
        errors
    }

    /// Returns the message for the first mistake in the `callers` section, if any.
    fn callers_section_error(&self) -> Option<&'static str> {
        let Callers { separate, certificate_file, key_file, ca_file, common_names, .. } =
            &self.callers;
        let peers_encrypt = !self.tls.ca_file.is_empty() && self.tls.mode == TlsMode::Required;
        Some(if self.callers == Callers::default() {
            return None;
        } else if !separate {
            "these settings need `separate: true`"
        } else if self.machines.is_empty()
            || self.machines.iter().any(MachineConfig::has_node_ports)
        {
            "`separate` needs `machines:`, without `api_ports` and `monitor_ports`"
        } else if certificate_file.is_empty() != key_file.is_empty() {
            "write both certificate_file and key_file"
        } else if certificate_file.is_empty() && !ca_file.is_empty() {
            "callers can present certificates only with TLS; write certificate_file and key_file \
             too"
        } else if *common_names && ca_file.is_empty() {
            "common_names needs ca_file"
        } else if !self.tls.client_ca_file.is_empty() {
            "`tls` covers only the peer port; write callers.ca_file in place of tls.client_ca_file"
        } else if !peers_encrypt && self.api.node_key_file.is_empty() {
            "the nodes could not authenticate each other; write `tls:` or api.node_key_file too"
        } else {
            return None;
        })
    }

    /// Returns an error message if `url` is not allowed in the machine's list `key`.
    fn listen_url_error(&self, key: &str, url: &Url) -> Option<String> {
        if !self.callers.separate {
            Some("this needs callers.separate; without it, write listen_address".to_owned())
        } else if key == "peer_listen_urls" {
            let scheme = self.scheme();
            (url.scheme() != scheme)
                .then(|| format!("{url} contradicts `tls:`; write {scheme}:// instead"))
        } else {
            let lacks_certificate = url.is_https && !self.callers_encrypt();
            lacks_certificate.then(|| format!("{url} needs callers.certificate_file"))
        }
    }
}

/// Returns an error message if `urls` has the same address with both http and https. etcd can serve
/// both on one port, but paxosd cannot.
fn mixed_schemes_error(urls: &[String]) -> Option<String> {
    let is_also_https = |url: &Url| {
        Url::all_in(urls)
            .any(|other| other.is_https && (&other.host, other.port) == (&url.host, url.port))
    };
    let plain = Url::all_in(urls).find(|url| !url.is_https && is_also_https(url))?;
    Some(format!("{plain} is also listed with https; give each of them its own port"))
}

#[cfg(test)]
mod tests {
    use crate::{Config, Env};

    #[test]
    fn a_setting_that_would_have_no_effect_is_refused() {
        for (machine, callers, why) in [
            ("", "ca_file: a", "need `separate: true`"),
            ("", "separate: true, ca_file: a", "only with TLS"),
            ("", "separate: true, common_names: true", "needs ca_file"),
            ("api_ports: [1, 2, 3, 4]", "separate: true", "without `api_ports`"),
            ("listen_urls: ['http://h:1']", "", "needs callers.separate"),
            ("listen_urls: ['https://h:1']", "separate: true", "needs callers.certificate_file"),
            ("peer_listen_urls: ['https://h:1']", "separate: true", "contradicts `tls:`"),
            (
                "listen_urls: ['http://h:1', 'https://h:1']",
                "separate: true, certificate_file: a, key_file: b",
                "its own port",
            ),
            ("client_urls: [h]", "", "write http://HOST:PORT"),
        ] {
            let text = format!(
                "machines: [{{name: m, host: h, number: 1, {machine}}}]\n\
                 api: {{node_key_file: k}}\ncallers: {{{callers}}}"
            );
            let error = Config::parse(String::new(), text, &Env::new()).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}

//! A machine that starts with the command line of etcd.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use testkit::etcd::server::Server;
use testkit::http::Http;

use super::site::Site;

const TLS_FLAGS: &str = "--cert-file client.crt --key-file client.key --peer-cert-file peer.crt \
    --peer-key-file peer.key --peer-trusted-ca-file peer-ca.crt --peer-client-cert-auth";

/// A member of a cluster, with its command line.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) peer_port: u16,
    pub(crate) flags: String,
}

impl Member {
    /// The members of one cluster. Their names begin with `prefix`.
    pub(crate) fn all<const N: usize>(site: &mut Site, prefix: &str, scheme: &str) -> [Self; N] {
        let url = |port| format!("{scheme}://127.0.0.1:{port}");
        let places: [_; N] = std::array::from_fn(|at| {
            (format!("{prefix}{}", at + 1), site.reserved.take(), site.reserved.take())
        });
        let cluster =
            places.clone().map(|(name, _, peer)| format!("{name}={}", url(peer))).join(",");
        let more = format!("--initial-cluster {cluster} --initial-cluster-token secret");
        places.map(|(name, port, peer_port)| Self::at(name, (scheme, port, peer_port), &more))
    }

    pub(crate) fn at(
        name: String,
        (scheme, port, peer_port): (&str, u16, u16),
        more: &str,
    ) -> Self {
        let [client, peer] = [port, peer_port].map(|port| format!("{scheme}://127.0.0.1:{port}"));
        let tls = if scheme == "https" { TLS_FLAGS } else { "" };
        let flags = format!(
            "--name {name} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} {more} {tls}"
        );
        Self { name, port, peer_port, flags }
    }

    /// Starts paxosd under the name `etcd`.
    pub(crate) fn start(&self, site: &mut Site, more: &str) {
        let link = site.path("etcd");
        if !link.exists() {
            symlink(env!("CARGO_BIN_EXE_paxosd"), &link).unwrap();
        }
        self.start_program(site, &link, more);
    }

    pub(crate) fn start_program(&self, site: &mut Site, program: &Path, more: &str) {
        let mut command = Command::new(program);
        command.args(self.flags.split_whitespace()).args(more.split_whitespace());
        command.env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH).current_dir(site.path(""));
        site.spawn(&self.name, command.env("NOTIFY_SOCKET", site.path("systemd")));
    }

    pub(crate) fn server(&self, site: &Site) -> Server {
        Server::trusting(
            self.port,
            self.flags.contains("https").then(|| site.path("client-ca.crt")),
        )
    }

    /// Its server, once that answers without a login.
    pub(crate) fn serving(&self, site: &Site) -> Server {
        let server = self.server(site);
        site.wait(&format!("{} serves", self.name), || server.is_serving());
        server
    }

    pub(crate) fn status_of(&self, path: &str) -> Option<u16> {
        Http::default().to(self.port).get(path).ok().map(|answer| answer.status)
    }

    pub(crate) fn put(&self, site: &Site) {
        let put = self.serving(site).ask("/v3/kv/put", &json!({ "key": "YQ==", "value": "Yg==" }));
        assert!(put["error"].is_null(), "{put}");
    }

    pub(crate) fn assert_has_key(&self, site: &Site) {
        let found = self.serving(site).ask("/v3/kv/range", &json!({ "key": "YQ==" }));
        assert_eq!(found["kvs"][0]["value"], "Yg==", "{found}");
    }
}

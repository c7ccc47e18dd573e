//! The process of the API server, with the keys that it needs.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use http::Method;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use tokio::time::{Instant, sleep, timeout};

use crate::host::server::{Server, free_ports, local};
use crate::wire::kubernetes::{Access, Client};

/// How long the API server may take until it is ready.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Between two looks whether it is.
const LOOK: Duration = Duration::from_millis(50);

/// An API server with nobody else of Kubernetes.
#[derive(Debug)]
pub(crate) struct ApiServer {
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    access: Access,
    process: Server,
}

impl ApiServer {
    /// Starts it on the nodes of a `store`, with its files in `dir`, and waits until it is ready.
    pub(crate) async fn start(program: &Path, dir: &Path, store: &[SocketAddr]) -> Result<Self> {
        let port = *free_ports(1)?.first().context("there is no free port")?;
        let CertifiedKey { cert, signing_key } =
            generate_simple_self_signed(["localhost".to_owned()]).context("make a certificate")?;
        let token = random_token()?;
        let write = |name: &str, text: String| {
            let file = dir.join(name);
            fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
            anyhow::Ok(file.display().to_string())
        };
        let key = write("apiserver.key", signing_key.serialize_pem())?;
        let certificate = write("apiserver.crt", cert.pem())?;
        let tokens = write("tokens.csv", format!("{token},admin,admin,system:masters\n"))?;
        let store: Vec<String> = store.iter().map(|node| format!("http://{node}")).collect();
        let arguments = [
            ("etcd-servers", store.join(",").as_str()),
            ("bind-address", "127.0.0.1"),
            ("advertise-address", "127.0.0.1"),
            ("secure-port", &port.to_string()),
            // A loopback address cannot be the endpoint of the service "kubernetes".
            ("endpoint-reconciler-type", "none"),
            ("tls-cert-file", &certificate),
            ("tls-private-key-file", &key),
            ("token-auth-file", &tokens),
            ("authorization-mode", "RBAC"),
            ("service-account-key-file", &certificate),
            ("service-account-signing-key-file", &key),
            ("service-account-issuer", "https://kubernetes.default.svc"),
            ("service-cluster-ip-range", "10.96.0.0/16"),
        ]
        .map(|(name, value)| format!("--{name}={value}"))
        .to_vec();
        let log = dir.join("apiserver.log");
        let process = Server::start("kube-apiserver", log.clone(), program, &arguments)?;
        let access = Access::new(local(port), cert.der().clone(), &token)?;
        let mut server = Self { program: program.to_owned(), arguments, log, access, process };
        server.await_ready().await?;
        Ok(server)
    }

    /// A new connection to it.
    pub(crate) async fn client(&self) -> Result<Client> {
        Client::connect(&self.access).await.context("connect to the API server")
    }

    /// Ends it as `kill -9` does.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.process.kill().await
    }

    /// Starts it after it was killed, and waits until it is ready.
    pub(crate) async fn start_again(&mut self) -> Result<()> {
        let log = self.log.clone();
        self.process = Server::start("kube-apiserver", log, &self.program, &self.arguments)?;
        self.await_ready().await
    }

    async fn await_ready(&mut self) -> Result<()> {
        let since = Instant::now();
        loop {
            self.process.check()?;
            let asked = async {
                Client::connect(&self.access)
                    .await?
                    .ask(Method::GET, "/readyz", String::new())
                    .await
            };
            if let Ok(Ok(_)) = timeout(START_TIMEOUT, asked).await {
                return Ok(());
            }
            if since.elapsed() > START_TIMEOUT {
                bail!("the API server does not get ready; {}", self.process.hint());
            }
            sleep(LOOK).await;
        }
    }
}

fn random_token() -> Result<String> {
    let mut bytes = [0; 16];
    let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.context("make a token")?;
    Ok(format!("{:x}", u128::from_le_bytes(bytes)))
}

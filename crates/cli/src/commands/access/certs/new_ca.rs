//! `paxosd certs --new-ca`: replaces the CA of a running cluster, one step for each invocation.
//!
//! A step that is taken too early disconnects machines. So each invocation first performs a TLS
//! handshake with every node, to check that it has installed the files of the previous step. The
//! directory `new-ca` stores the progress.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::tls::Pem;
use paxosd_http::tls::pem::Content;
use paxosd_http::{Certificates, ClientError, Tls, TlsMode};
use paxosd_survey::Cluster;

use super::directory::{CertsDirectory, ChangedFiles};
use super::{callers_with_certificates, issue_for_nodes};
use crate::args::CertsArgs;
use crate::connect::client::{anonymous_client, describe_transport_error};
use crate::connect::config::endpoint_of;
use crate::connect::nodes::Nodes;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::certs::authority::{has_ca_files, load_or_create_ca};
use crate::services::certs::{
    CA_FILE, CA_KEY_FILE, alt_names_in_certificate, certificate_owners_in, certificate_subjects,
    issue_caller_certificates, read_pem_file,
};
use crate::services::files::{copy_private_file, write_private_file};
use crate::services::survey::fetch_cluster_state;

/// The directory that holds the new CA while it replaces the old one.
const NEW_CA_STATE_DIR: &str = "new-ca";
/// The file in `NEW_CA_STATE_DIR` with the number of the last completed step.
const LAST_STEP_FILE: &str = "step";

/// The base name of a certificate of the new CA in `NEW_CA_STATE_DIR`. It is used only for test
/// handshakes.
const NEW_CA_TEST_CERT_NAME: &str = "paxosd-ca-check";
/// The base name of a certificate of the old CA in `NEW_CA_STATE_DIR`. It is used only for test
/// handshakes.
const OLD_CA_TEST_CERT_NAME: &str = "old";

/// How long a node may take to respond.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// A step of the replacement. After each step, the machines must install new files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CaReplacementStep {
    /// Step 1: the machines trust both CAs.
    TrustBoth,
    /// Step 2: the machines use certificates of the new CA.
    Reissue,
    /// Step 3: the machines trust only the new CA.
    DropOld,
}

/// One invocation of `paxosd certs --new-ca`.
pub(super) struct CaReplacementRun<'a> {
    pub(super) args: &'a CertsArgs,
    /// The directory with the cluster's CA and certificates.
    pub(super) directory: &'a CertsDirectory,
    pub(super) config: &'a Config,
    pub(super) env: &'a Env,
}

impl CaReplacementRun<'_> {
    /// Takes the next step if the last one is complete, and prints what to do.
    pub(super) async fn run_next_step(&self) -> Result<(), Failure> {
        let last = self.last_completed_step()?;
        if let Some(last) = last.filter(|_| !self.args.unchecked) {
            self.check_step_is_installed(last).await?;
        }
        let (step, instructions) = match last {
            None => (1, self.create_and_trust_new_ca()?),
            Some(CaReplacementStep::TrustBoth) => (2, self.reissue_certificates()?),
            Some(CaReplacementStep::Reissue) => (3, self.drop_old_ca()?),
            Some(CaReplacementStep::DropOld) => {
                let state_dir = self.state_dir();
                fs::remove_dir_all(&state_dir).map_err(|error| {
                    Failure::io(format_args!("delete {}", state_dir.display()), &error)
                })?;
                return output::print_line("The CA is replaced.");
            }
        };
        // Record the step last, so that an interrupted step is repeated.
        write_private_file(&self.state_dir(), LAST_STEP_FILE, &format!("{step}\n"))?;
        output::print_line(&format!(
            "Step {step} of 3: {instructions}\nThen run this command again. It checks the nodes, \
             but it cannot check your callers."
        ))
    }

    fn state_dir(&self) -> PathBuf {
        self.directory.tls_dir.join(NEW_CA_STATE_DIR)
    }

    /// Returns the last completed step, or `None` if no replacement is in progress.
    fn last_completed_step(&self) -> Result<Option<CaReplacementStep>, Failure> {
        let file = self.state_dir().join(LAST_STEP_FILE);
        if !file.exists() {
            return Ok(None);
        }
        let failed = |error| Failure::io(format_args!("read {}", file.display()), &error);
        match fs::read_to_string(&file).map_err(failed)?.trim() {
            "1" => Ok(Some(CaReplacementStep::TrustBoth)),
            "2" => Ok(Some(CaReplacementStep::Reissue)),
            "3" => Ok(Some(CaReplacementStep::DropOld)),
            _ => Err(Failure::new(Exit::Error, format!("{} is damaged", file.display()))
                .hint("write the number of the last step into it: 1, 2 or 3")),
        }
    }

    /// Step 1: creates the new CA, and adds it to the trusted CAs. This does not need the key of
    /// the old CA, which may be lost.
    fn create_and_trust_new_ca(&self) -> Result<String, Failure> {
        let (tls, state_dir) = (&self.directory.tls_dir, self.state_dir());
        let nodes = certificate_subjects(self.config, &[]);
        let has_files = |name: &&str| certificate_owners_in(tls).contains(*name);
        let node = nodes.iter().map(|it| it.name).find(has_files).filter(|_| has_ca_files(tls));
        let node = node.ok_or_else(|| {
            let message = format!("{} has no CA with certificates of these nodes", tls.display());
            Failure::new(Exit::Refused, message)
                .hint("name the directory of the cluster's CA, and its configuration with --config")
        })?;
        let old = read_ca_certificates(tls)?;
        load_or_create_ca(&state_dir, &self.config.cluster.name)?;
        // Keep a certificate of the old CA, to check at the end that the nodes reject it.
        for ending in ["crt", "key"] {
            copy_private_file(
                &tls.join(format!("{node}.{ending}")),
                &state_dir,
                &format!("{OLD_CA_TEST_CERT_NAME}.{ending}"),
            )?;
        }
        let new = read_ca_certificates(&state_dir)?;
        write_private_file(tls, CA_FILE, &format!("{}\n{new}", old.replace(&new, "").trim_end()))?;
        Ok(format!(
            "everybody trusts the old and the new CA.\n{} has both now. Give it to all \
             callers.\n{}",
            tls.join(CA_FILE).display(),
            self.copy_to_all_machine_dirs(ChangedFiles::Authorities)?
        ))
    }

    /// Step 2: issues certificates of the new CA for all nodes and callers.
    fn reissue_certificates(&self) -> Result<String, Failure> {
        let tls = &self.directory.tls_dir;
        copy_private_file(&self.state_dir().join(CA_KEY_FILE), tls, CA_KEY_FILE)?;
        let instructions = issue_for_nodes(
            self.args,
            self.directory,
            self.config,
            &callers_with_certificates(tls),
        )?;
        let mut others = certificate_owners_in(tls);
        let listed = certificate_subjects(self.config, &[]);
        others.retain(|owner| {
            !listed.iter().any(|node| node.name == owner)
                && !alt_names_in_certificate(tls, owner).is_empty()
        });
        // `others` are nodes that have a certificate, but are not in the configuration. Suggest
        // renewing them only if the configuration lists no machines. Otherwise these nodes have
        // left the cluster.
        let others = if others.is_empty() || !self.config.machines.is_empty() {
            String::new()
        } else {
            let others = Vec::from_iter(others).join(",");
            format!("\nTo renew unlisted nodes, use --node {others} in place of --new-ca.")
        };
        Ok(format!("the nodes get certificates of the new CA.\n{instructions}{others}"))
    }

    /// Step 3: removes the old CA from the trusted CAs.
    fn drop_old_ca(&self) -> Result<String, Failure> {
        let tls = &self.directory.tls_dir;
        copy_private_file(&self.state_dir().join(CA_FILE), tls, CA_FILE)?;
        Ok(format!(
            "nobody trusts the old CA any more.\n{} has only the new one now. Give it to all \
             callers.\n{}",
            tls.join(CA_FILE).display(),
            self.copy_to_all_machine_dirs(ChangedFiles::Authorities)?
        ))
    }

    fn copy_to_all_machine_dirs(&self, changed: ChangedFiles) -> Result<String, Failure> {
        self.directory
            .copy_to_machine_dirs(&self.config.machines.iter().collect::<Vec<_>>(), changed)
    }

    /// Fails unless all nodes use the files of `step`. On failure, prints again how to install
    /// them.
    async fn check_step_is_installed(&self, step: CaReplacementStep) -> Result<(), Failure> {
        self.check_config_lists_all_members().await?;
        let state_dir = self.state_dir();
        issue_caller_certificates(&state_dir, self.config, &[NEW_CA_TEST_CERT_NAME.to_owned()], 1)?;
        let trusted = read_ca_certificates(if step == CaReplacementStep::TrustBoth {
            &self.directory.tls_dir
        } else {
            &state_dir
        })?;
        let mut faults = Vec::new();
        for (node, outcome) in self.handshake_all(&trusted, NEW_CA_TEST_CERT_NAME).await? {
            faults.extend(
                outcome.err().map(|error| describe_transport_error(node.name.as_deref(), &error)),
            );
        }
        if step == CaReplacementStep::DropOld && faults.is_empty() {
            for (node, outcome) in self.handshake_all(&trusted, OLD_CA_TEST_CERT_NAME).await? {
                let name = node.name.unwrap_or_default();
                match outcome {
                    Ok(()) => faults.push(format!("{name} still trusts the old CA")),
                    Err(late @ ClientError::Timeout { .. }) => {
                        faults.push(describe_transport_error(Some(&name), &late));
                    }
                    Err(_) => {}
                }
            }
        }
        if faults.is_empty() {
            return Ok(());
        }
        let changed = if step == CaReplacementStep::Reissue {
            ChangedFiles::All
        } else {
            ChangedFiles::Authorities
        };
        output::print_line(self.copy_to_all_machine_dirs(changed)?.trim_start())?;
        let message =
            format!("not all nodes have the files of the last step:\n  {}", faults.join("\n  "));
        Err(Failure::new(Exit::Unavailable, message)
            .hint("install the files, and run this command again")
            .append_hint(
                "if they are installed but this machine cannot call a node, add --unchecked",
            ))
    }

    /// Fails if a member of the cluster is missing from the configuration. That member would get no
    /// new files, and would be disconnected.
    async fn check_config_lists_all_members(&self) -> Result<(), Failure> {
        if self.config.machines.is_empty() {
            return Ok(());
        }
        let file = self.args.config.clone().or_else(|| self.directory.config_file());
        let env = self.directory.with_credentials(self.env);
        let cluster = async {
            fetch_cluster_state(&Nodes::find(&[], file.as_deref(), &env).await?, &env).await
        };
        let cluster = cluster.await.unwrap_or_else(|failure| {
            let why = failure.message;
            output::print_to_stderr(&format!(
                "warning: cannot check that the file has all members: {why}"
            ));
            Cluster::default()
        });
        let mut acceptors = cluster.with_role(Role::Acceptor);
        let Some(node) = acceptors.find(|node| self.config.named(&node.name).is_none()) else {
            return Ok(());
        };
        let message = format!("the configuration lacks the machine of {}", node.name);
        Err(Failure::new(Exit::Refused, message)
            .hint("list it, or wait until it has left the cluster; then run this command again"))
    }

    /// Calls each node with the certificate of `owner`, trusting the CAs in `trusted`. Any response
    /// proves that both sides have accepted the other's certificate.
    async fn handshake_all(
        &self,
        trusted: &str,
        owner: &str,
    ) -> Result<Vec<(Endpoint, Result<(), ClientError>)>, Failure> {
        let state_dir = self.state_dir();
        let chain = read_pem_file(&state_dir, &format!("{owner}.crt"), Content::Certificates)?;
        let own = Some((chain, read_pem_file(&state_dir, &format!("{owner}.key"), Content::Key)?));
        let authorities = trusted.to_owned();
        let pem = Pem { mode: TlsMode::Required, authorities, client_authorities: None, own };
        let certificates = Certificates::read(pem).map_err(|error| {
            Failure::new(Exit::Error, format!("{}: {error}", state_dir.display()))
        })?;
        let tls = Tls::default();
        tls.set(Some(Arc::new(certificates)));
        let client = &anonymous_client(tls);
        let calls = self.distinct_api_endpoints().into_iter().map(async |node| {
            let reply = client.get(&node.address, "/livez", HANDSHAKE_TIMEOUT).await;
            (node, reply.map(drop))
        });
        Ok(join_all(calls).await)
    }

    /// Returns one endpoint for each node, or a single one for all nodes that share the port of a
    /// machine.
    fn distinct_api_endpoints(&self) -> Vec<Endpoint> {
        let config = self.config;
        let mut seen = BTreeSet::new();
        let endpoints = config.nodes.iter().map(|node| {
            let name = config.sharing_machine(&node.name).map_or(&node.name, |it| &it.name);
            let endpoint = endpoint_of(node, config.api_entrance(node), self.env);
            Endpoint { name: Some(name.clone()), ..endpoint }
        });
        endpoints.filter(|endpoint| seen.insert(endpoint.name.clone())).collect()
    }
}

/// Returns the PEM text of the CA certificates in `dir`.
fn read_ca_certificates(dir: &Path) -> Result<String, Failure> {
    read_pem_file(dir, CA_FILE, Content::Certificates)
}

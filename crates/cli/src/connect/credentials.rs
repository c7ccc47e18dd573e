//! Finds the token and the TLS certificates that this process presents to the nodes.

use std::sync::Arc;

use paxosd_config::{Config, Env, variable};
use paxosd_http::access::{NodeKeys, Prover};
use paxosd_http::tls::pem::Content;
use paxosd_http::{Bearer, Certificates, Tls, TlsMode};
use paxosd_node::access::{NamedFile, authorities, certificates, showing};
use paxosd_node::own_alias;
use paxosd_node::proofs::command_proof_file;

use crate::output::exit::{Exit, Failure};

pub(crate) const PAXOSD_TOKEN: &str = "PAXOSD_TOKEN";
pub(crate) const PAXOSD_TOKEN_FILE: &str = "PAXOSD_TOKEN_FILE";
const PAXOSD_CERT_FILE: &str = "PAXOSD_CERT_FILE";
const PAXOSD_KEY_FILE: &str = "PAXOSD_KEY_FILE";
pub(crate) const PAXOSD_CA_FILE: &str = "PAXOSD_CA_FILE";

/// Returns the token that this process presents: `PAXOSD_TOKEN`, or the content of
/// `PAXOSD_TOKEN_FILE`, which must not differ. There is no option for the token, because other
/// users of the machine can read command lines.
///
/// Without a token or a client certificate, this process presents the secret key with which nodes
/// authenticate, if this user may read it. That lets commands work on a node's machine and in its
/// container. The key is used only with a `config`, so it is never sent to an arbitrary URL.
pub(crate) fn load_bearer(config: Option<&Config>, env: &Env) -> Result<Bearer, Failure> {
    let in_file = variable(env, PAXOSD_TOKEN_FILE).map(|file| {
        let text = NamedFile::new(PAXOSD_TOKEN_FILE, file, None).text();
        text.map_err(|error| Failure::new(Exit::Error, error))
    });
    let in_file = in_file.transpose()?;
    let (source, token) = match (variable(env, PAXOSD_TOKEN), in_file.as_deref().map(str::trim)) {
        (Some(token), Some(in_file)) if token != in_file => {
            let message = format!("{PAXOSD_TOKEN} and {PAXOSD_TOKEN_FILE} have different tokens");
            let hint = "unset the one that you do not mean, or set it to an empty value";
            return Err(Failure::new(Exit::Usage, message).hint(hint));
        }
        (Some(token), _) => (PAXOSD_TOKEN, token),
        (None, Some(token)) => (PAXOSD_TOKEN_FILE, token),
        (None, None) => {
            let config = config.filter(|_| variable(env, PAXOSD_CERT_FILE).is_none());
            return Ok(config.map_or_default(read_node_credentials).checking_users(true));
        }
    };
    let is_one_word = !token.is_empty() && !token.contains(char::is_whitespace);
    let bearer = Bearer::token(token).filter(|_| is_one_word);
    bearer.map(|it| it.checking_users(true)).ok_or_else(|| {
        Failure::new(Exit::Usage, format!("{source} does not have a token"))
            .hint("a token is one word, as `paxosd token` prints it")
    })
}

/// Returns whether `env` gives a token, directly or in a file.
pub(crate) fn has_token(env: &Env) -> bool {
    [PAXOSD_TOKEN, PAXOSD_TOKEN_FILE].iter().any(|name| variable(env, name).is_some())
}

/// Returns the TLS settings for calls to the nodes.
///
/// The trusted CAs are those in `PAXOSD_CA_FILE`, or else those that `config` names. Without a CA,
/// connections are not encrypted. The client certificate is that in `PAXOSD_CERT_FILE`, or else
/// that of this machine.
pub(crate) fn load_client_tls(config: Option<&Config>, env: &Env) -> Result<Tls, Failure> {
    let found = match variable(env, PAXOSD_CA_FILE) {
        Some(file) => authorities(TlsMode::Required, file)
            .map(Some)
            .map_err(|why| format!("{PAXOSD_CA_FILE}: {why}")),
        None => config.map_or(Ok(None), certificates),
    };
    let found = found.map_err(|why| Failure::new(Exit::Error, why))?;
    let file = |name, content| Some(NamedFile::new(name, variable(env, name)?, Some(content)));
    let own = (file(PAXOSD_CERT_FILE, Content::Certificates), file(PAXOSD_KEY_FILE, Content::Key));
    let found = found.map(|cas| {
        own.0
            .is_none()
            .then(|| with_machine_certificate(config?, &cas, env))
            .flatten()
            .unwrap_or(cas)
    });
    let tls = Tls::default();
    // In a node's container, connect to that node at the address where it listens.
    let local_node = config.zip(variable(env, "PAXOSD_NAME"));
    tls.set_alias(local_node.and_then(|(config, name)| own_alias(config, config.named(name)?)));
    tls.set(match (found, own) {
        (found, (None, None)) => found,
        (Some(trusted), (Some(chain), Some(key))) => {
            Some(showing(&trusted, &chain, &key).map_err(|why| Failure::new(Exit::Error, why))?)
        }
        (None, (Some(_), Some(_))) => {
            return Err(Failure::new(Exit::Usage, format!("{PAXOSD_CERT_FILE} needs TLS"))
                .hint(format!("name the certificate of the nodes' CA in {PAXOSD_CA_FILE}")));
        }
        (_, (Some(_), None) | (None, Some(_))) => {
            let message = format!("only one of {PAXOSD_CERT_FILE} and {PAXOSD_KEY_FILE} is set");
            return Err(Failure::new(Exit::Usage, message).hint("set both, or neither"));
        }
    });
    Ok(tls)
}

/// Returns `trusted` with the certificate of one of the machines in `config` as the client
/// certificate. Returns `None` if the user has a token, or may read no machine's private key. A
/// cluster from `paxosd init` needs this, because its nodes have no shared secret key.
fn with_machine_certificate(
    config: &Config,
    trusted: &Certificates,
    env: &Env,
) -> Option<Arc<Certificates>> {
    config.machines.iter().filter(|_| !has_token(env)).find_map(|machine| {
        let [chain, key] = [&config.tls.certificate_file, &config.tls.key_file]
            .map(|path| NamedFile::new("", &path.replace("{machine}", &machine.name), None));
        showing(trusted, &chain, &key).ok()
    })
}

/// Returns the credentials of the nodes of `config` that this user may read: their key, the proof
/// that they have stored for commands, or with etcd's flags both.
fn read_node_credentials(config: &Config) -> Bearer {
    let bearer = Bearer::default();
    let keys = NamedFile::node_keys(config).and_then(|file| file.text().ok());
    bearer.set(keys.and_then(|text| NodeKeys::parse(&text).ok()).as_ref());
    let proof = command_proof_file(config).and_then(|file| std::fs::read_to_string(file).ok());
    match proof.as_deref().and_then(Prover::of_command) {
        Some(prover) => bearer.proving(prover),
        None => bearer,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use hyper::header::{AUTHORIZATION, HeaderMap};

    use super::*;

    #[test]
    fn a_token_comes_from_the_environment_or_from_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        fs::write(&file, "in-the-file\n").unwrap();
        let file = file.display().to_string();
        let (key, key_file) = ("k".repeat(32), dir.path().join("node.key"));
        let shipped = testkit::documents::path("config/cluster.yaml");
        let mut config = Config::load(&shipped, &Env::new()).unwrap();
        config.api.node_key_file = key_file.display().to_string();
        let header_with = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let mut headers = HeaderMap::new();
            load_bearer(Some(&config), &pairs.collect())?.write(&mut headers);
            let header = headers.get(AUTHORIZATION).map(|it| it.to_str().unwrap().to_owned());
            Ok::<_, Failure>(header.unwrap_or_default())
        };
        assert_eq!(header_with(&[]).unwrap(), "");
        assert_eq!(header_with(&[(PAXOSD_TOKEN_FILE, &file)]).unwrap(), "Bearer in-the-file");
        let with_file = |token| header_with(&[(PAXOSD_TOKEN_FILE, &file), (PAXOSD_TOKEN, token)]);
        assert_eq!(with_file("a").unwrap_err().exit, Exit::Usage);
        assert_eq!(with_file("in-the-file").unwrap(), "Bearer in-the-file");
        assert_eq!(with_file("").unwrap(), "Bearer in-the-file");
        assert_eq!(header_with(&[(PAXOSD_TOKEN_FILE, "/no/such")]).unwrap_err().exit, Exit::Error);
        assert_eq!(header_with(&[(PAXOSD_TOKEN, "a b")]).unwrap_err().exit, Exit::Usage);
        // With access to the key of the nodes, no token is needed. A token still takes precedence.
        fs::write(&key_file, &key).unwrap();
        assert_eq!(header_with(&[]).unwrap(), format!("Bearer {key}"));
        assert_eq!(header_with(&[(PAXOSD_TOKEN, "a")]).unwrap(), "Bearer a");
        let mut headers = HeaderMap::new();
        load_bearer(None, &Env::new()).unwrap().write(&mut headers);
        assert!(!headers.contains_key(AUTHORIZATION), "a stranger's URL does not get the key");
    }
}

//! Finds the token and the TLS certificates that this process presents to the nodes.

use std::sync::Arc;

use paxosd_config::{Config, Env, variable};
use paxosd_http::access::NodeKeys;
use paxosd_http::tls::pem::Content;
use paxosd_http::{Bearer, Certificates, Tls, TlsMode};
use paxosd_node::access::{NamedFile, authorities, certificates, showing};
use paxosd_node::own_alias;

use crate::output::exit::{Exit, Failure};

const PAXOSD_TOKEN: &str = "PAXOSD_TOKEN";
pub(crate) const PAXOSD_TOKEN_FILE: &str = "PAXOSD_TOKEN_FILE";
const PAXOSD_CERT_FILE: &str = "PAXOSD_CERT_FILE";
const PAXOSD_KEY_FILE: &str = "PAXOSD_KEY_FILE";
pub(crate) const PAXOSD_CA_FILE: &str = "PAXOSD_CA_FILE";

/// The token that this program shows: `PAXOSD_TOKEN`, or else the text of `PAXOSD_TOKEN_FILE`. No
/// option has it, because other users of the machine can read command lines.
///
/// Without a token or a certificate, it shows the key of the nodes if this user may read it. So
/// commands work beside a node, and in its container. Only the nodes that `config` names get to see
/// the key.
pub(crate) fn bearer(config: Option<&Config>, env: &Env) -> Result<Bearer, Failure> {
    let (source, token) = if let Some(token) = variable(env, PAXOSD_TOKEN) {
        (PAXOSD_TOKEN, token.to_owned())
    } else if let Some(file) = variable(env, PAXOSD_TOKEN_FILE) {
        let text = NamedFile::new(PAXOSD_TOKEN_FILE, file, None).text();
        let text = text.map_err(|error| Failure::new(Exit::Error, error))?;
        (PAXOSD_TOKEN_FILE, text.trim().to_owned())
    } else {
        let config = config.filter(|_| variable(env, PAXOSD_CERT_FILE).is_none());
        return Ok(config.and_then(node_key).unwrap_or_default().checking_users(true));
    };
    let is_one_word = !token.is_empty() && !token.contains(char::is_whitespace);
    let bearer = Bearer::token(&token).filter(|_| is_one_word);
    bearer.map(|it| it.checking_users(true)).ok_or_else(|| {
        Failure::new(Exit::Usage, format!("{source} does not have a token"))
            .hint("a token is one word, as `paxosd token` prints it")
    })
}

/// The authorities whose nodes this program trusts: those of `PAXOSD_CA_FILE`, or else those that
/// `config` names. Without them it does not encrypt. It shows the certificate in
/// `PAXOSD_CERT_FILE` if that is set, or else that of this machine.
pub(crate) fn trusted(config: Option<&Config>, env: &Env) -> Result<Tls, Failure> {
    let found = match variable(env, PAXOSD_CA_FILE) {
        Some(file) => authorities(TlsMode::Required, file)
            .map(Some)
            .map_err(|why| format!("{PAXOSD_CA_FILE}: {why}")),
        None => config.map_or(Ok(None), certificates),
    };
    let found = found.map_err(|why| Failure::new(Exit::Error, why))?;
    let file = |name, content| Some(NamedFile::new(name, variable(env, name)?, Some(content)));
    let own = (file(PAXOSD_CERT_FILE, Content::Certificates), file(PAXOSD_KEY_FILE, Content::Key));
    let found = found
        .map(|it| own.0.is_none().then(|| as_machine(config?, &it, env)).flatten().unwrap_or(it));
    let tls = Tls::default();
    // A command in the container of a node calls that node where it listens.
    let beside = config.zip(variable(env, "PAXOSD_NAME"));
    tls.set_alias(beside.and_then(|(config, name)| own_alias(config, config.named(name)?)));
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

/// `trusted` with the certificate of a machine of `config`, if this user may read its key and has
/// no token. A cluster of `paxosd init` has no key of the nodes.
fn as_machine(config: &Config, trusted: &Certificates, env: &Env) -> Option<Arc<Certificates>> {
    let has_token = [PAXOSD_TOKEN, PAXOSD_TOKEN_FILE].iter().any(|it| variable(env, it).is_some());
    config.machines.iter().filter(|_| !has_token).find_map(|machine| {
        let [chain, key] = [&config.tls.certificate_file, &config.tls.key_file]
            .map(|path| NamedFile::new("", &path.replace("{machine}", &machine.name), None));
        showing(trusted, &chain, &key).ok()
    })
}

/// The key that the nodes of `config` show, if this user may read it.
fn node_key(config: &Config) -> Option<Bearer> {
    let text = NamedFile::node_keys(config)?.text();
    let bearer = Bearer::default();
    bearer.set(Some(&NodeKeys::parse(&text.ok()?).ok()?));
    Some(bearer)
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
        let shown = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let mut headers = HeaderMap::new();
            bearer(Some(&config), &pairs.collect())?.write(&mut headers);
            let header = headers.get(AUTHORIZATION).map(|it| it.to_str().unwrap().to_owned());
            Ok::<_, Failure>(header.unwrap_or_default())
        };
        assert_eq!(shown(&[]).unwrap(), "");
        assert_eq!(shown(&[(PAXOSD_TOKEN_FILE, &file)]).unwrap(), "Bearer in-the-file");
        let both = [(PAXOSD_TOKEN_FILE, file.as_str()), (PAXOSD_TOKEN, "a")];
        assert_eq!(shown(&both).unwrap(), "Bearer a");
        assert_eq!(shown(&[(PAXOSD_TOKEN_FILE, "/no/such")]).unwrap_err().exit, Exit::Error);
        assert_eq!(shown(&[(PAXOSD_TOKEN, "a b")]).unwrap_err().exit, Exit::Usage);
        // Beside a node no token is needed, but one that is there counts.
        fs::write(&key_file, &key).unwrap();
        assert_eq!(shown(&[]).unwrap(), format!("Bearer {key}"));
        assert_eq!(shown(&[(PAXOSD_TOKEN, "a")]).unwrap(), "Bearer a");
        let mut headers = HeaderMap::new();
        bearer(None, &Env::new()).unwrap().write(&mut headers);
        assert!(!headers.contains_key(AUTHORIZATION), "a stranger's URL does not get the key");
    }
}

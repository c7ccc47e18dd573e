//! `paxosd token` makes tokens and node keys; other commands get their token and TLS setup here.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use paxosd_config::{Config, Env, variable};
use paxosd_http::access::{Entry, NodeKeys, Tokens};
use paxosd_http::tls::pem::Content;
use paxosd_http::{Bearer, Certificates, Tls, TlsMode};
use paxosd_node::access::{NamedFile, authorities, certificates, showing};
use paxosd_node::own_alias;
use uuid::Uuid;

use super::args::TokenArgs;
use super::endpoint::{cluster, config_file};
use super::exit::{Exit, Failure};
use super::output;

const PAXOSD_TOKEN: &str = "PAXOSD_TOKEN";
pub(super) const PAXOSD_TOKEN_FILE: &str = "PAXOSD_TOKEN_FILE";
const PAXOSD_CERT_FILE: &str = "PAXOSD_CERT_FILE";
const PAXOSD_KEY_FILE: &str = "PAXOSD_KEY_FILE";
pub(super) const PAXOSD_CA_FILE: &str = "PAXOSD_CA_FILE";

/// The first lines of a new file.
const HEAD: &str = "\
# Who may call the nodes of the cluster. The setting api.tokens_file names this file, and running
# nodes follow it. `paxosd token` adds an entry; remove one, and its token is worth nothing.
#
# may: read (values, and the state of the nodes), write, administer, backup, monitor
# prefixes, read_prefixes: the only keys that the caller reaches
";

/// Prints a new token, and adds it to the file if it gets a name. A caller with a certificate gets
/// only its entry.
pub(super) fn token(args: &TokenArgs, env: &Env) -> Result<(), Failure> {
    let secret = secret();
    if let (Some(name), Some(file)) = (&args.name, &args.file) {
        let given = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
        let entry = Entry {
            name: name.clone(),
            sha256: args.common_name.is_none().then(|| Entry::hash_of(&secret)),
            common_name: args.common_name.clone(),
            may: args.may.iter().map(|may| may.right()).collect(),
            prefixes: given(&args.prefixes),
            read_prefixes: given(&args.read_prefixes),
        };
        let is_new = !file.exists();
        add(file, &entry.line())?;
        if is_new {
            output::complain(&about_new_file(file, env));
        }
    }
    if args.common_name.is_some() { Ok(()) } else { output::line(&secret) }
}

/// Says that `file` is new, and where the cluster has its tokens if that is another file.
fn about_new_file(file: &Path, env: &Env) -> String {
    let new = format!("{} is a new token file, with only this caller", file.display());
    // The directory of `paxosd init` has the original beside the configuration.
    let beside = config_file(None, env).with_file_name("tokens.yaml");
    let named = cluster(None, env).map(|config| PathBuf::from(config.api.tokens_file));
    let is_other =
        |it: &PathBuf| it.is_file() && it.canonicalize().ok() != file.canonicalize().ok();
    let candidates = [Ok(beside), named, Ok("paxosd-cluster/admin/tokens.yaml".into())];
    match candidates.into_iter().flatten().find(is_other) {
        Some(other) => format!(
            "warning: {new}. If you install it, the callers in {} are locked out\n  hint: to add \
             a caller to that file, name it with --file",
            other.display()
        ),
        None => new,
    }
}

/// A new token or key.
pub(super) fn secret() -> String {
    // Each has 122 random bits from the operating system.
    format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// Adds `line` to the tokens in `file`, which may not exist yet.
pub(super) fn add(file: &Path, line: &str) -> Result<(), Failure> {
    let failure = |act: &str, error| Failure::io(format_args!("{act} {}", file.display()), &error);
    let old = match fs::read_to_string(file) {
        Ok(text) => text.replace('\u{feff}', ""),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            let message = format!("{}: it is not a text in UTF-8", file.display());
            return Err(Failure::new(Exit::Error, message).hint("save it as UTF-8, and try again"));
        }
        Err(error) => return Err(failure("read", error)),
    };
    let refuse = |error: &dyn std::fmt::Display| {
        Failure::new(Exit::Refused, format!("{}: {error}", file.display()))
    };
    Tokens::parse(&old).map_err(|error| refuse(&error))?;
    let head = if old.is_empty() { HEAD } else { "" };
    let gap = if old.is_empty() || old.ends_with('\n') { "" } else { "\n" };
    let new = format!("{head}{gap}{line}");
    Tokens::parse(&format!("{old}{new}")).map_err(|error| refuse(&error))?;
    // A node that reads the file at this moment finds it with or without the line.
    let mut opened =
        File::options().append(true).create(true).open(file).map_err(|it| failure("open", it))?;
    opened
        .write_all(new.as_bytes())
        .and_then(|()| opened.sync_all())
        .map_err(|error| failure("write", error))
}

/// The token that this program shows: `PAXOSD_TOKEN`, or else the text of `PAXOSD_TOKEN_FILE`. No
/// option has it, because other users of the machine can read command lines.
///
/// Without a token or a certificate, it shows the key of the nodes if this user may read it. So
/// commands work beside a node, and in its container. Only the nodes that `config` names get to see
/// the key.
pub(super) fn bearer(config: Option<&Config>, env: &Env) -> Result<Bearer, Failure> {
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
pub(super) fn trusted(config: Option<&Config>, env: &Env) -> Result<Tls, Failure> {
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
    use hyper::header::{AUTHORIZATION, HeaderMap};
    use paxosd_http::Right;

    use super::*;
    use crate::endpoint::shipped_dev;

    #[test]
    fn a_token_comes_from_the_environment_or_from_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        fs::write(&file, "in-the-file\n").unwrap();
        let file = file.display().to_string();
        let (key, key_file) = ("k".repeat(32), dir.path().join("node.key"));
        let mut config = shipped_dev().unwrap();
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

    #[test]
    fn an_entry_is_added_and_the_rest_of_the_file_stays() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tokens.yaml");
        add(&file, &Tokens::line("one", "1", &[Right::Read])).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.starts_with(HEAD), "{text}");
        // Somebody edits it, and forgets the last newline.
        fs::write(&file, format!("{text}# mine")).unwrap();
        add(&file, &Tokens::line("two", "2", &[Right::Write])).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("# mine\n- {name: \"two\""), "{text}");
        let again = add(&file, &Tokens::line("one", "3", &[Right::Read])).unwrap_err();
        assert!(again.exit == Exit::Refused && again.message.contains("called `one`"), "{again}");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}

//! Handles the conventions of Bitnami's image of etcd. A script in that image enables
//! authentication and chooses the data directory. If paxosd ignored these conventions, a user who
//! replaces the image would get an open store, or an empty one.

use std::fs;
use std::path::Path;

use paxosd_config::{Env, variable};
use paxosd_node::access::{NamedFile, PASSWORD_BYTES_MAX};

use super::usage_error;
use crate::output::exit::{Exit, Failure};

const ROOT_PASSWORD: &str = "ETCD_ROOT_PASSWORD";
const ROOT_PASSWORD_FILE: &str = "ETCD_ROOT_PASSWORD_FILE";
const ALLOW_NONE_AUTHENTICATION: &str = "ALLOW_NONE_AUTHENTICATION";

/// The variables that begin with `ETCD_` and have an effect, although they stand for no flag.
pub(super) const PASSWORD_VARIABLES: [&str; 2] = [ROOT_PASSWORD, ROOT_PASSWORD_FILE];

/// Where users of Bitnami's image mount their volume. The data is in its subdirectory `data`.
pub(super) const VOLUME: &str = "/bitnami/etcd";

/// Returns the password for the user `root`, or `None` if `env` does not ask for authentication.
/// As in Bitnami's image, the file takes precedence over the variable.
///
/// Fails if `env` asks for authentication, but the password is empty. That usually means that a
/// secret is missing.
pub(super) fn root_password(env: &Env) -> Result<Option<String>, Failure> {
    let (source, text) = match variable(env, ROOT_PASSWORD_FILE) {
        Some(file) => {
            let text = NamedFile::new(ROOT_PASSWORD_FILE, file, None).text();
            (ROOT_PASSWORD_FILE, text.map_err(usage_error)?)
        }
        None => (ROOT_PASSWORD, env.get(ROOT_PASSWORD).cloned().unwrap_or_default()),
    };
    let password = text.trim();
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(usage_error(format!("the password in {source} is too long"))
            .hint(format!("a password has at most {PASSWORD_BYTES_MAX} bytes")));
    }
    if !password.is_empty() {
        return Ok(Some(password.to_owned()));
    }
    let needs_password = match variable(env, ALLOW_NONE_AUTHENTICATION) {
        Some(value) => !matches!(&*value.to_ascii_lowercase(), "yes" | "true" | "1"),
        None => PASSWORD_VARIABLES.iter().any(|name| env.contains_key(*name)),
    };
    if needs_password {
        return Err(usage_error(format!("{source} has no password")).hint(format!(
            "set a password, or set {ALLOW_NONE_AUTHENTICATION}=yes to start without one"
        )));
    }
    Ok(None)
}

/// Fails if a member would start with an empty `data_dir`, although its data is, or belongs, in
/// Bitnami's `volume`. `is_chosen` is true if a flag or a variable has named `data_dir`.
///
/// Bitnami's image always uses the volume, even if `ETCD_DATA_DIR` names another directory.
pub(super) fn check_volume_is_used(
    volume: &Path,
    data_dir: &Path,
    is_chosen: bool,
) -> Result<(), Failure> {
    // A directory that cannot be listed may have data.
    let has_files =
        |dir: &Path| fs::read_dir(dir).map_or(dir.exists(), |mut files| files.next().is_some());
    let has_member = ["member", "members.yaml"].iter().any(|name| data_dir.join(name).exists());
    let usual = volume.join("data");
    let is_usual = data_dir == usual
        || fs::canonicalize(data_dir).is_ok_and(|it| fs::canonicalize(&usual).ok() == Some(it));
    let is_overlooked = if is_chosen { has_files(&usual) } else { volume.exists() };
    if has_member || is_usual || !is_overlooked {
        return Ok(());
    }
    let usual = usual.display();
    let message = format!(
        "this member would start empty in {}, but Bitnami's image keeps its data in {usual}",
        data_dir.display()
    );
    Err(Failure::new(Exit::Refused, message)
        .hint(format!("set ETCD_DATA_DIR={usual}, or remove the mount at {}", volume.display()))
        .append_hint(
            "that image also sets ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 and \
             ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379 by default",
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_password_is_refused_unless_it_is_allowed() {
        let dir = tempfile::tempdir().unwrap();
        let [file, empty, missing] =
            ["file", "empty", "missing"].map(|name| dir.path().join(name).display().to_string());
        fs::write(&file, "from the file\n").unwrap();
        fs::write(&empty, "\n").unwrap();
        let read = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            root_password(&pairs.collect()).map_err(|failure| failure.message)
        };
        let allowed = (ALLOW_NONE_AUTHENTICATION, "Yes");
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[(ROOT_PASSWORD, ""), allowed]), Ok(None));
        assert_eq!(read(&[(ROOT_PASSWORD, "a"), allowed]), Ok(Some("a".to_owned())));
        let both = [(ROOT_PASSWORD, "a"), (ROOT_PASSWORD_FILE, &file)];
        assert_eq!(read(&both), Ok(Some("from the file".to_owned())));
        for (pair, wanted) in [
            ((ROOT_PASSWORD, ""), "ETCD_ROOT_PASSWORD has no password"),
            ((ALLOW_NONE_AUTHENTICATION, "no"), "ETCD_ROOT_PASSWORD has no password"),
            ((ROOT_PASSWORD_FILE, &empty), "ETCD_ROOT_PASSWORD_FILE has no password"),
            ((ROOT_PASSWORD_FILE, &missing), missing.as_str()),
            ((ROOT_PASSWORD, &"a".repeat(PASSWORD_BYTES_MAX + 1)), "is too long"),
        ] {
            let refusal = read(&[pair]).unwrap_err();
            assert!(refusal.contains(wanted), "{refusal}");
        }
    }

    #[test]
    fn an_empty_directory_is_refused_beside_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let [volume, other] = ["volume", "other"].map(|name| dir.path().join(name));
        let starts = |dir: &Path, is_chosen| check_volume_is_used(&volume, dir, is_chosen).is_ok();
        assert!(starts(&other, false), "there is no volume");
        fs::create_dir(&volume).unwrap();
        assert!(!starts(&other, false), "the data would be lost with the container");
        assert!(starts(&other, true));
        assert!(starts(&volume.join("data"), true));
        fs::create_dir_all(volume.join("data/member")).unwrap();
        assert!(!starts(&other, true), "the data is in the volume");
        assert!(starts(&volume.join("data"), true));
        fs::create_dir_all(other.join("member")).unwrap();
        assert!(starts(&other, false), "this directory has its own data");
    }
}

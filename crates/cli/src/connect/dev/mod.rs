//! Finds a local cluster that `paxosd dev` runs. Commands use that cluster when none is named.
//!
//! `folder` is the directory of the cluster, and `control` the socket of its supervisor.

pub(crate) mod control;
pub(crate) mod folder;

use std::path::{Path, PathBuf};

use self::control::Request;
use self::folder::DevFolder;
use crate::args::DEFAULT_DEV_DATA_DIR;

/// The configuration file of the cluster that runs in the default directory, if one does.
pub(crate) fn running_dev_config_file() -> Option<PathBuf> {
    let folder = DevFolder::at(Path::new(DEFAULT_DEV_DATA_DIR)).ok()?;
    control::send_request(&folder, &Request::Status).ok()??;
    Some(folder.config_file())
}

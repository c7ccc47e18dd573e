//! Links the directories of the machines to the secrets that all machines share, such as the token
//! file.
//!
//! A copy would become outdated as soon as somebody edits the original in `admin`. The links are
//! symbolic, because a hard link keeps the old content when an editor replaces the file. They are
//! relative, so that the whole directory can be moved.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::{ADMIN_DIR, CONFIG_FILE, InitDir};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::files::copy_private_file;

impl InitDir {
    /// Makes `name` in `machine_dir` a link to the file `name` in `admin`. If the file system has
    /// no links, copies the file and warns.
    pub(crate) fn link_to_admin(&self, machine_dir: &Path, name: &str) -> Result<(), Failure> {
        let original = self.admin_file(name);
        fs::metadata(&original)
            .map_err(|error| Failure::io(format_args!("read {}", original.display()), &error))?;
        let link = machine_dir.join(name);
        let temporary = machine_dir.join(format!(".{name}.link"));
        // An interrupted command may have left the temporary link behind.
        fs::remove_file(&temporary).ok();
        let linked = symlink(Path::new("..").join(ADMIN_DIR).join(name), &temporary)
            .and_then(|()| fs::rename(&temporary, &link));
        if let Err(error) = linked {
            copy_private_file(&original, machine_dir, name)?;
            output::print_to_stderr(&format!(
                "warning: {} is a copy, because no link can be made: {error}\n  hint: copy {} \
                 there again whenever it changes",
                link.display(),
                original.display()
            ));
        }
        Ok(())
    }

    /// Replaces the copies of shared secrets in the directories of all machines with links. Version
    /// 0.4.0 wrote such copies, and `sed -i` turns a link into one. Problems are only warnings,
    /// because this is not the work that the user has asked for.
    pub(crate) fn replace_copies_with_links(&self) {
        for machine_dir in self.machine_dirs() {
            for name in self.copies_in(&machine_dir) {
                if let Err(failure) = self.replace_copy(&machine_dir, &name) {
                    output::print_to_stderr(&format!("warning: {failure}"));
                }
            }
        }
    }

    /// Returns the names of the regular files in `machine_dir` that have an original in `admin`.
    /// The configuration is left out: it is no secret, and users adapt it to single machines.
    fn copies_in(&self, machine_dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(machine_dir).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name != CONFIG_FILE && self.admin_file(name).is_file())
            .collect()
    }

    /// Replaces one copy with a link. Fails if the copy was edited after the original, because the
    /// original may then be the file that has a revoked secret.
    fn replace_copy(&self, machine_dir: &Path, name: &str) -> Result<(), Failure> {
        let copy = machine_dir.join(name);
        let original = self.admin_file(name);
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        let is_different = fs::read(&copy).ok() != fs::read(&original).ok();
        if is_different && modified(&copy) > modified(&original) {
            return Err(Failure::new(
                Exit::Refused,
                format!("{} differs from {}, and is newer", copy.display(), original.display()),
            )
            .hint("one of them may have a revoked secret; copy the right one over the other"));
        }
        self.link_to_admin(machine_dir, name)?;
        if is_different {
            output::print_to_stderr(&format!(
                "{} was outdated. It is now a link to {}",
                copy.display(),
                original.display()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn copies_become_links_unless_they_were_edited_after_the_original() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str, modified_s: u64| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            let modified = UNIX_EPOCH + Duration::from_secs(modified_s);
            File::open(&path).unwrap().set_modified(modified).unwrap();
        };
        for name in ["tokens.yaml", "node.key", "cluster.yaml"] {
            write(&format!("admin/{name}"), "original", 2);
        }
        for name in ["a/a.crt", "b/b.crt", "a/cluster.yaml", "a/node.key", "notes/tokens.yaml"] {
            write(name, "old", 1);
        }
        write("a/tokens.yaml", "original", 3);
        write("b/tokens.yaml", "edited", 3);

        InitDir::at(root.path()).replace_copies_with_links();
        for name in ["tokens.yaml", "node.key"] {
            fs::remove_file(root.path().join("admin").join(name)).unwrap();
            write(&format!("admin/{name}"), "replaced", 4);
        }

        for (name, expected) in [
            ("a/tokens.yaml", "replaced"),
            ("a/node.key", "replaced"),
            ("a/cluster.yaml", "old"),
            ("b/tokens.yaml", "edited"),
            ("notes/tokens.yaml", "old"),
        ] {
            assert_eq!(fs::read_to_string(root.path().join(name)).unwrap(), expected, "{name}");
        }
    }
}

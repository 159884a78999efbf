//! Keeps other users out of an application's directory that existed before it was opened.
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::{Result, StateError};

const ROOT: u32 = 0;
const GROUP_ACCESS: u32 = 0o070;
const OTHERS_ACCESS: u32 = 0o007;
const OTHERS_WRITE: u32 = 0o002;

/// The standard library has no `geteuid`, but a new pipe belongs to the user of the process.
pub(super) fn current_user() -> io::Result<u32> {
    Ok(File::from(OwnedFd::from(io::pipe()?.0)).metadata()?.uid())
}

/// Makes `application`, which is in `state_dir`, accessible only to `user`. That covers the task directories in it.
pub(super) fn make_private(state_dir: &Path, application: &Path, user: u32) -> Result<()> {
    let failed = |source| StateError::Io {
        path: application.to_owned(),
        source,
    };
    // In a place such as `/tmp`, anyone may have created either directory, or a link of that name, in advance.
    let parent = state_dir.parent().and_then(|parent| parent.metadata().ok());
    if parent.is_some_and(|parent| parent.mode() & OTHERS_WRITE != 0) {
        for (path, also_trusted) in [(application, user), (state_dir, ROOT)] {
            let owner = path.symlink_metadata().map_err(failed)?.uid();
            if owner != user && owner != also_trusted {
                return Err(StateError::NotPrivate {
                    path: path.to_owned(),
                    reason: format!("it belongs to user {owner}, in a directory that all users share"),
                });
            }
        }
    }
    let mode = application.metadata().map_err(failed)?.mode();
    if mode & (GROUP_ACCESS | OTHERS_ACCESS) == 0 {
        return Ok(());
    }
    match fs::set_permissions(
        application,
        Permissions::from_mode(mode & !(GROUP_ACCESS | OTHERS_ACCESS)),
    ) {
        // Only the owner can change the mode. A container whose user ID varies reaches its volume through the group.
        Err(error) if mode & OTHERS_ACCESS != 0 => Err(StateError::NotPrivate {
            path: application.to_owned(),
            reason: format!("all users have access, and its mode cannot be changed ({error})"),
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_another_owner_is_refused_only_in_a_shared_place() {
        let root = tempfile::tempdir().unwrap();
        let (state_dir, owner) = (root.path().join("millstream"), root.path().metadata().unwrap().uid());
        let application = state_dir.join("app");
        fs::create_dir_all(&application).unwrap();
        fs::set_permissions(&root, Permissions::from_mode(0o755)).unwrap();
        make_private(&state_dir, &application, owner + 1).unwrap();
        fs::set_permissions(&root, Permissions::from_mode(0o1777)).unwrap();
        make_private(&state_dir, &application, current_user().unwrap()).unwrap();
        let error = make_private(&state_dir, &application, owner + 1)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!("millstream/app is not private: it belongs to user {owner}")),
            "{error}"
        );
    }
}

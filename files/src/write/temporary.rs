//! Temporary files that replace their target only when they are complete.
use std::{
    collections::BTreeSet,
    fs::File,
    io::Write,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use flate2::{Compression, write::GzEncoder};
use tempfile::{Builder, TempPath};

use crate::problem::Problem;

/// The target paths of all unfinished outputs in this process.
static TARGETS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Reserves a path in `TARGETS` until it is dropped, so that no other output of this process writes the same file.
pub(super) struct TargetClaim(pub(super) PathBuf);

impl TargetClaim {
    /// Claims a path. Symbolic links are resolved, because the final rename would otherwise replace the link itself.
    pub(super) fn claim(path: &Path) -> Result<Self, Problem> {
        let path = std::path::absolute(path).map_err(Problem::write_error)?;
        let path = match (path.parent(), path.file_name()) {
            (Some(directory), Some(name)) if !path.exists() => directory.canonicalize().map(|real| real.join(name)),
            _ if path.is_file() => path.canonicalize(),
            _ => {
                return Err(Problem::setting(
                    "this is not a regular file",
                    "give the path of a file",
                ));
            }
        };
        let path = path.map_err(Problem::write_error)?;
        match TARGETS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(path.clone())
        {
            true => Ok(Self(path)),
            false => Err(Problem::setting(
                "another output writes this file",
                "give each output its own file",
            )),
        }
    }
}

impl Drop for TargetClaim {
    fn drop(&mut self) {
        TARGETS.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.0);
    }
}

/// A hidden file next to the target, which is deleted unless it is committed.
pub(super) struct TemporaryFile(pub(super) TempPath);

impl TemporaryFile {
    pub(super) fn create(target: &Path) -> Result<(Self, File), Problem> {
        // `make_in` gives the file the usual permissions, whereas `tempfile_in` would make it private.
        let created = (Builder::new().prefix(".millstream-").suffix(".tmp"))
            .make_in(target.parent().unwrap_or(target), |path| File::create_new(path));
        let (file, path) = created.map_err(Problem::write_error)?.into_parts();
        // Copy the permissions of the existing target, so that replacing a private file does not make it readable.
        if let Ok(existing) = target.metadata() {
            file.set_permissions(existing.permissions())
                .map_err(Problem::write_error)?;
        }
        Ok((Self(path), file))
    }

    pub(super) fn commit(self, target: &Path) -> Result<(), Problem> {
        self.0
            .persist(target)
            .map_err(|failed| Problem::write_error(failed.error))?;
        // Sync the directory to make the rename durable. Errors are ignored, as not every file system supports this.
        if let Some(directory) = target.parent().and_then(|directory| File::open(directory).ok()) {
            let _ = directory.sync_all();
        }
        Ok(())
    }
}

/// A temporary file that is compressed if the target's name ends in `.gz`.
pub(super) enum TextFile {
    Plain(File, TemporaryFile),
    Gzip(Box<GzEncoder<File>>, TemporaryFile),
}

pub(super) fn is_gzip(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

impl TextFile {
    pub(super) fn create(target: &Path) -> Result<Self, Problem> {
        let (temporary, file) = TemporaryFile::create(target)?;
        Ok(match is_gzip(target) {
            true => Self::Gzip(Box::new(GzEncoder::new(file, Compression::new(3))), temporary),
            false => Self::Plain(file, temporary),
        })
    }

    pub(super) fn write_and_clear(&mut self, buffer: &mut Vec<u8>) -> Result<(), Problem> {
        let written = match self {
            Self::Plain(file, _) => file.write_all(buffer),
            Self::Gzip(encoder, _) => encoder.write_all(buffer),
        };
        buffer.clear();
        written.map_err(Problem::write_error)
    }

    pub(super) fn finish(self) -> Result<TemporaryFile, Problem> {
        let (file, temporary) = match self {
            Self::Plain(file, temporary) => (Ok(file), temporary),
            Self::Gzip(encoder, temporary) => (encoder.finish(), temporary),
        };
        file.and_then(|file| file.sync_all()).map_err(Problem::write_error)?;
        Ok(temporary)
    }
}

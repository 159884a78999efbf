//! Temporary files that replace their target only when they are complete.
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use flate2::{Compression, write::GzEncoder};

use crate::problem::Problem;

/// The targets of this process's unfinished outputs.
static TARGETS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A claim on a path, which keeps other outputs of this process from writing the same file.
pub(super) struct Target(pub(super) PathBuf);

impl Target {
    /// Claims a path. Symbolic links are resolved, because a rename would replace the link.
    pub(super) fn claim(path: &Path) -> Result<Self, Problem> {
        let path = std::path::absolute(path).map_err(Problem::writing)?;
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
        let path = path.map_err(Problem::writing)?;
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

impl Drop for Target {
    fn drop(&mut self) {
        TARGETS.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.0);
    }
}

/// A hidden file next to the target, which is deleted unless it is committed.
pub(super) struct Staged(pub(super) PathBuf);

impl Staged {
    pub(super) fn create(target: &Path) -> Result<(Self, File), Problem> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        loop {
            let name = format!(".millstream-{}-{}.tmp", std::process::id(), COUNT.fetch_add(1, Relaxed));
            let path = target.with_file_name(name);
            let file = match File::create_new(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                file => file.map_err(Problem::writing)?,
            };
            let staged = Self(path);
            // A private file must not become readable by being replaced.
            if let Ok(existing) = target.metadata() {
                file.set_permissions(existing.permissions()).map_err(Problem::writing)?;
            }
            return Ok((staged, file));
        }
    }

    pub(super) fn commit(self, target: &Path) -> Result<(), Problem> {
        fs::rename(&self.0, target).map_err(Problem::writing)?;
        // Not every platform and file system can synchronize a directory.
        if let Some(directory) = target.parent().and_then(|directory| File::open(directory).ok()) {
            let _ = directory.sync_all();
        }
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// A staged file that is compressed if the target's name ends in `.gz`.
pub(super) enum TextFile {
    Plain(File, Staged),
    Gzip(Box<GzEncoder<File>>, Staged),
}

pub(super) fn is_gzip(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

impl TextFile {
    pub(super) fn create(target: &Path) -> Result<Self, Problem> {
        let (staged, file) = Staged::create(target)?;
        Ok(match is_gzip(target) {
            true => Self::Gzip(Box::new(GzEncoder::new(file, Compression::new(3))), staged),
            false => Self::Plain(file, staged),
        })
    }

    /// Writes and clears the buffer.
    pub(super) fn drain(&mut self, buffer: &mut Vec<u8>) -> Result<(), Problem> {
        let written = match self {
            Self::Plain(file, _) => file.write_all(buffer),
            Self::Gzip(encoder, _) => encoder.write_all(buffer),
        };
        buffer.clear();
        written.map_err(Problem::writing)
    }

    pub(super) fn finish(self) -> Result<Staged, Problem> {
        let (file, staged) = match self {
            Self::Plain(file, staged) => (Ok(file), staged),
            Self::Gzip(encoder, staged) => (encoder.finish(), staged),
        };
        file.and_then(|file| file.sync_all()).map_err(Problem::writing)?;
        Ok(staged)
    }
}

//! Buffers the records of an ordered repartition topic that cannot be processed yet, because another upstream task may
//! still send earlier records. They are kept in memory up to a budget, and beyond that in a temporary file.
//!
//! The file is unlinked immediately and never synced. After a crash the records are read from their topic again.

use std::{
    cell::{Cell, RefCell},
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    rc::Rc,
};

use crate::task::order::{CHUNK_BYTES, ChunkStore, StoredChunk};

pub(crate) struct Spill {
    directory: PathBuf,
    /// The remaining memory budget.
    free_bytes: Cell<usize>,
    /// The temporary file, which exists while any of its blocks is in use.
    file: RefCell<Option<Blocks>>,
}

struct Blocks {
    file: File,
    count: usize,
    free: Vec<usize>,
}

impl Blocks {
    fn seek_to_block(&mut self, block: usize) -> io::Result<&mut File> {
        self.file.seek(SeekFrom::Start(block as u64 * CHUNK_BYTES as u64))?;
        Ok(&mut self.file)
    }
}

/// Creates a file without a name, which disappears when it is closed.
pub(crate) fn temporary_file(directory: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let path = directory.join(format!("held-{}", uuid::Uuid::new_v4()));
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.read(true).write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

impl Spill {
    pub(crate) fn new(directory: PathBuf, memory_bytes: usize) -> Rc<Self> {
        Rc::new(Self {
            directory,
            free_bytes: Cell::new(memory_bytes),
            file: RefCell::default(),
        })
    }

    fn write(&self, bytes: &[u8], used: &mut Vec<usize>) -> io::Result<()> {
        let mut file = self.file.borrow_mut();
        let blocks = match &mut *file {
            Some(blocks) => blocks,
            none => none.insert(Blocks {
                file: temporary_file(&self.directory)?,
                count: 0,
                free: Vec::new(),
            }),
        };
        for part in bytes.chunks(CHUNK_BYTES) {
            let block = blocks.free.pop().unwrap_or(blocks.count);
            blocks.count = blocks.count.max(block + 1);
            used.push(block);
            blocks.seek_to_block(block)?.write_all(part)?;
        }
        Ok(())
    }
}

impl ChunkStore for Spill {
    fn put(self: Rc<Self>, bytes: Vec<u8>) -> io::Result<Box<dyn StoredChunk>> {
        let size = bytes.capacity();
        if let Some(free_bytes) = self.free_bytes.get().checked_sub(size) {
            self.free_bytes.set(free_bytes);
            return Ok(Box::new(InMemory {
                spill: self,
                bytes,
                size,
            }));
        }
        let mut chunk = OnDisk {
            spill: self,
            blocks: Vec::with_capacity(1),
            length: bytes.len(),
        };
        chunk.spill.write(&bytes, &mut chunk.blocks)?;
        Ok(Box::new(chunk))
    }
}

struct InMemory {
    spill: Rc<Spill>,
    bytes: Vec<u8>,
    size: usize,
}

impl StoredChunk for InMemory {
    fn load(mut self: Box<Self>) -> io::Result<Vec<u8>> {
        Ok(std::mem::take(&mut self.bytes))
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        self.spill.free_bytes.set(self.spill.free_bytes.get() + self.size);
    }
}

struct OnDisk {
    spill: Rc<Spill>,
    blocks: Vec<usize>,
    length: usize,
}

impl StoredChunk for OnDisk {
    fn load(self: Box<Self>) -> io::Result<Vec<u8>> {
        let mut file = self.spill.file.borrow_mut();
        let blocks = file.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; self.length];
        for (part, block) in bytes.chunks_mut(CHUNK_BYTES).zip(&self.blocks) {
            blocks.seek_to_block(*block)?.read_exact(part)?;
        }
        Ok(bytes)
    }
}

impl Drop for OnDisk {
    fn drop(&mut self) {
        self.spill.file.borrow_mut().take_if(|blocks| {
            blocks.free.append(&mut self.blocks);
            blocks.free.len() == blocks.count
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_beyond_the_budget_go_to_a_file_whose_blocks_are_reused() {
        let directory = tempfile::tempdir().unwrap();
        let spill = Spill::new(directory.path().into(), 4 * CHUNK_BYTES);
        let chunk = |n: u8| vec![n; 2 * CHUNK_BYTES - usize::from(n)];
        let mut held: std::collections::VecDeque<_> = (0..10).map(|n| spill.clone().put(chunk(n)).unwrap()).collect();
        for n in 10..100 {
            assert_eq!(held.pop_front().unwrap().load().unwrap(), chunk(n - 10));
            held.push_back(spill.clone().put(chunk(n)).unwrap());
            assert_eq!(spill.file.borrow().as_ref().unwrap().count, 16);
        }
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
        drop(held);
        assert!(spill.file.borrow().is_none());
        assert_eq!(spill.free_bytes.get(), 4 * CHUNK_BYTES);
    }
}

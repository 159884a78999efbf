//! A pool of buffers for large response frames, which also counts the bytes in use.
use std::{
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::{Bytes, BytesMut};

/// The frame sizes worth pooling. Larger frames are rare, so keeping their buffers would waste memory.
const POOLED_SIZES: Range<usize> = 64 << 10..8 << 20;
/// The maximum number of free buffers.
const MAX_FREE: usize = 4;

/// The buffer pool of one client.
#[derive(Default)]
pub(super) struct FramePool {
    free: Mutex<Vec<BytesMut>>,
    referenced_bytes: AtomicUsize,
}

/// A buffer that returns to the pool when the last slice of it is dropped.
struct PooledBuffer {
    buffer: BytesMut,
    frames: Arc<FramePool>,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.frames.referenced_bytes.fetch_sub(self.buffer.len(), Relaxed);
        let mut free = self.frames.free.lock().unwrap_or_else(PoisonError::into_inner);
        if free.len() < MAX_FREE && POOLED_SIZES.contains(&self.buffer.capacity()) {
            free.push(std::mem::take(&mut self.buffer));
        }
    }
}

impl FramePool {
    /// Returns the total size of the frames that are still referenced.
    pub(super) fn referenced_bytes(&self) -> usize {
        self.referenced_bytes.load(Relaxed)
    }

    /// Returns a buffer that is large enough if the size is pooled, or else an empty one.
    pub(super) fn take_buffer(&self, length: usize) -> BytesMut {
        if !POOLED_SIZES.contains(&length) {
            return BytesMut::new();
        }
        let mut free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        match free.iter().position(|buffer| buffer.capacity() >= length) {
            Some(at) => {
                let mut buffer = free.swap_remove(at);
                buffer.clear();
                buffer
            }
            None => {
                // Every free buffer is too small. Drop them all, to make room in the pool for larger buffers.
                free.clear();
                // Full responses differ a little in size, and the next should fit too.
                BytesMut::with_capacity((length + length / 8).min(POOLED_SIZES.end - 1))
            }
        }
    }

    pub(super) fn freeze(self: &Arc<Self>, buffer: BytesMut) -> Bytes {
        if buffer.len() < POOLED_SIZES.start {
            return buffer.freeze();
        }
        self.referenced_bytes.fetch_add(buffer.len(), Relaxed);
        Bytes::from_owner(PooledBuffer {
            buffer,
            frames: self.clone(),
        })
    }
}

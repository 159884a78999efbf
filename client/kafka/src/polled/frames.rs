//! Buffers of large frames: counted while anybody looks at them, and used again afterwards.
use std::{
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::{Bytes, BytesMut};

/// Frames that are worth the trouble. Larger ones are rare, and would be kept for nothing.
const COUNTED: Range<usize> = 64 << 10..8 << 20;
/// Free buffers that are kept.
const KEPT: usize = 4;

/// The frames of one client.
#[derive(Default)]
pub(super) struct Frames {
    free: Mutex<Vec<BytesMut>>,
    alive: AtomicUsize,
}

/// Comes back when the last slice of it is gone.
struct PooledBuffer {
    buffer: BytesMut,
    frames: Arc<Frames>,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.frames.alive.fetch_sub(self.buffer.len(), Relaxed);
        let mut free = self.frames.free.lock().unwrap_or_else(PoisonError::into_inner);
        if free.len() < KEPT && COUNTED.contains(&self.buffer.capacity()) {
            free.push(std::mem::take(&mut self.buffer));
        }
    }
}

impl Frames {
    /// Memory of frames that somebody still looks at.
    pub(super) fn alive_bytes(&self) -> usize {
        self.alive.load(Relaxed)
    }

    /// A free buffer that is large enough, or an empty one.
    pub(super) fn spare(&self, length: usize) -> BytesMut {
        if !COUNTED.contains(&length) {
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
                // They have become too small for what comes.
                free.clear();
                BytesMut::new()
            }
        }
    }

    pub(super) fn lend(self: &Arc<Self>, buffer: BytesMut) -> Bytes {
        if buffer.len() < COUNTED.start {
            return buffer.freeze();
        }
        self.alive.fetch_add(buffer.len(), Relaxed);
        Bytes::from_owner(PooledBuffer {
            buffer,
            frames: self.clone(),
        })
    }
}

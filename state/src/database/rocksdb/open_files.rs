//! The limit of open files, which the databases of a process share.

/// The file descriptors reserved for connections and the application's own files.
const RESERVED_DESCRIPTORS: usize = 256;
/// The file descriptors for a database's logs, lock, manifest and directories.
const FIXED_DESCRIPTORS: usize = 8;
/// The minimum and maximum `max_open_files` of a database. RocksDB requires the minimum; the maximum is rarely reached.
const PER_DATABASE: (usize, usize) = (20, 512);

/// Raises the soft limit to the hard limit, as the JVM does, and returns the new limit. The usual soft limit suffices
/// for only 100 tasks.
#[cfg(unix)]
pub(super) fn raise_limit() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    let soft = limit.current.unwrap_or(u64::MAX);
    let raise = |to: &u64| {
        let current = Some(*to);
        *to > soft && setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
    };
    // macOS reports no hard limit, but rejects a high soft limit, so try a lower value second.
    let wanted = [1 << 20, 10_240].map(|wanted| limit.maximum.unwrap_or(u64::MAX).min(wanted));
    usize::try_from(wanted.into_iter().find(raise).unwrap_or(soft)).unwrap_or(usize::MAX)
}

#[cfg(not(unix))]
pub(super) fn raise_limit() -> usize {
    usize::MAX
}

pub(super) fn limit_per_database(limit: usize, databases: usize) -> i32 {
    let share = (limit.saturating_sub(RESERVED_DESCRIPTORS) / databases).saturating_sub(FIXED_DESCRIPTORS);
    i32::try_from(share.clamp(PER_DATABASE.0, PER_DATABASE.1)).unwrap_or(i32::MAX)
}

//! Named points in the commit protocol at which a test can kill the process.
//!
//! Failpoints do nothing without the cargo feature `failpoints`. With it, `MILLSTREAM_FAILPOINT=name:n` aborts the
//! process the n-th time that it reaches `name`. As with `kill -9`, nothing is flushed and no destructor runs.

/// Aborts the process if this failpoint is armed and has reached its count.
#[inline(always)]
pub fn fail_point(name: &str) {
    if cfg!(feature = "failpoints") {
        count_and_abort(name);
    }
}

fn count_and_abort(name: &str) {
    use std::sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    };
    static ARMED: OnceLock<Option<(String, u64)>> = OnceLock::new();
    static HITS: AtomicU64 = AtomicU64::new(0);
    let armed = ARMED.get_or_init(|| parse(&std::env::var("MILLSTREAM_FAILPOINT").ok()?));
    if let Some((wanted, n)) = armed
        && wanted == name
        && HITS.fetch_add(1, Ordering::Relaxed) + 1 == *n
    {
        std::process::abort();
    }
}

fn parse(text: &str) -> Option<(String, u64)> {
    let (name, n) = text.rsplit_once(':')?;
    Some((name.to_owned(), n.parse().ok().filter(|n| *n > 0)?))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn parses_name_and_positive_count() {
        assert_eq!(parse("commit.answered:3"), Some(("commit.answered".into(), 3)));
        for bad in ["", "x", "x:", "x:0", "x:y"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}

//! Records the row layout of each store and detects incompatible topology changes.
//!
//! A store is identified only by its name, so a topology that changes its kind would misread its rows. The layout is
//! stored with the checkpoints and compared when the task is opened.
use std::fmt;

use crate::{StoreKind, StoreSpec, format::is_append_only};

/// The format version of most stores. It is raised when the row encoding changes; older formats stay readable.
const FORMAT: u32 = 1;
/// The format version of window stores with duplicates and no timestamps, which stream-stream joins use. Format 1 has
/// only single rows. Format 2 adds chunks of several rows, and format 3 adds a log of rows in arrival order.
const APPEND_ONLY_FORMAT: u32 = 3;

/// The properties that determine a store's row encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The kind of store, which also determines the changelog format.
    kind: String,
    format: u32,
    /// The options that affect only how rows are stored locally, such as the segment interval.
    options: String,
}

/// The effect of a layout change on existing rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LayoutChange {
    /// The rows are readable.
    None,
    /// The rows are unreadable, but can be restored from the changelog.
    Rows,
    /// The rows are unreadable and cannot be restored: the changelog is incompatible too, or there is no changelog.
    Kind,
}

impl Layout {
    pub(crate) fn of_store(spec: &StoreSpec) -> Self {
        let mut layout = Self::of(&spec.kind);
        if spec.keeps_headers() {
            layout.options.push_str(", with headers");
        }
        layout
    }

    pub(crate) fn of(kind: &StoreKind) -> Self {
        let (name, options) = match *kind {
            StoreKind::KeyValue { timestamped } => ("key-value", format!("timestamped {timestamped}")),
            StoreKind::Window {
                timestamped,
                segment_interval_ms,
                retain_duplicates: false,
                ..
            } => (
                "window",
                format!("timestamped {timestamped}, segments of {segment_interval_ms} ms"),
            ),
            StoreKind::Window {
                timestamped,
                segment_interval_ms,
                ..
            } => (
                "window with duplicates",
                // The text is stored on disk, and has never mentioned timestamps for a store without them.
                format!(
                    "{}segments of {segment_interval_ms} ms",
                    if timestamped { "timestamped, " } else { "" }
                ),
            ),
            StoreKind::Session {
                segment_interval_ms, ..
            } => ("session", format!("segments of {segment_interval_ms} ms")),
            StoreKind::Versioned {
                segment_interval_ms, ..
            } => (
                "versioned",
                format!("a row for each version, segments of {segment_interval_ms} ms"),
            ),
            // An LRU store is never on disk, and has the changelog of a key-value store.
            StoreKind::Lru { timestamped, .. } => ("key-value", format!("timestamped {timestamped}")),
            StoreKind::Raw => ("raw", String::new()),
            StoreKind::Suppress => ("suppress", String::new()),
            StoreKind::RecordBuffer => ("record buffer", String::new()),
        };
        Self {
            kind: name.to_owned(),
            format: if is_append_only(kind) {
                APPEND_ONLY_FORMAT
            } else {
                FORMAT
            },
            options,
        }
    }

    /// Parses the output of `Display`.
    #[cfg(any(feature = "rocksdb", test))]
    pub(crate) fn read(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let parts = || {
            let (kind, rest) = text.split_once(KIND_SEPARATOR)?;
            let (format, options) = rest.strip_prefix(FORMAT_PREFIX)?.split_once(", ")?;
            let layout = Self {
                kind: kind.to_owned(),
                format: format.parse().ok()?,
                options: options.to_owned(),
            };
            (layout.to_string() == text).then_some(layout)
        };
        // The bytes are corrupt, or were written by an incompatible version.
        parts().unwrap_or_else(|| Self {
            kind: text
                .split_once(KIND_SEPARATOR)
                .map_or(&*text, |(kind, _)| kind)
                .to_owned(),
            format: 0,
            options: String::new(),
        })
    }

    /// Compares with the layout on disk. `logged` is whether the rows can be restored from a changelog.
    pub(crate) fn differs_from(&self, found: &Self, logged: bool) -> LayoutChange {
        let is_readable = (1..=self.format).contains(&found.format);
        if self.kind == found.kind && self.options == found.options && is_readable {
            LayoutChange::None
        } else if self.kind == found.kind && logged {
            LayoutChange::Rows
        } else {
            LayoutChange::Kind
        }
    }
}

const KIND_SEPARATOR: &str = " / ";
const FORMAT_PREFIX: &str = "format ";

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, format, options } = self;
        write!(f, "{kind}{KIND_SEPARATOR}{FORMAT_PREFIX}{format}, {options}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LoggedHeaders, StoreBackend};

    fn duplicates(timestamped: bool) -> Layout {
        Layout::of(&StoreKind::Window {
            timestamped,
            window_size_ms: 10,
            retention_ms: 100,
            segment_interval_ms: 50,
            retain_duplicates: true,
        })
    }

    #[test]
    fn layout_round_trips() {
        for kind in [StoreKind::KeyValue { timestamped: true }, StoreKind::Raw] {
            let layout = Layout::of(&kind);
            assert_eq!(Layout::read(layout.to_string().as_bytes()), layout);
        }
    }

    #[test]
    fn headers_and_timestamps_change_the_layout() {
        let store = |kind, logged_headers| {
            Layout::of_store(&StoreSpec {
                logged_headers,
                ..StoreSpec::logged("store", kind, StoreBackend::Persistent)
            })
        };
        let kind = StoreKind::KeyValue { timestamped: true };
        let plain = store(kind.clone(), LoggedHeaders::Never);
        assert_eq!(plain, Layout::of(&kind));
        assert_eq!(
            store(kind, LoggedHeaders::Kept).differs_from(&plain, true),
            LayoutChange::Rows
        );
        assert_eq!(
            duplicates(true).differs_from(&duplicates(false), true),
            LayoutChange::Rows
        );
    }

    #[test]
    fn older_formats_are_accepted_and_newer_ones_rejected() {
        let present = duplicates(false);
        let of_format = |format: u32| {
            let text = present.to_string().replace("format 3", &format!("format {format}"));
            Layout::read(text.as_bytes())
        };
        assert_ne!(of_format(1), present);
        let changes = [0, 1, 2, 3, 4].map(|format| present.differs_from(&of_format(format), true));
        assert_eq!(
            changes,
            [
                LayoutChange::Rows,
                LayoutChange::None,
                LayoutChange::None,
                LayoutChange::None,
                LayoutChange::Rows
            ]
        );
        assert_eq!(present.differs_from(&of_format(4), false), LayoutChange::Kind);
    }

    #[test]
    fn restorable_layout_change_is_accepted() {
        let layout = |timestamped| Layout::of(&StoreKind::KeyValue { timestamped });
        assert_eq!(layout(true).differs_from(&layout(true), false), LayoutChange::None);
        assert_eq!(layout(true).differs_from(&layout(false), true), LayoutChange::Rows);
        assert_eq!(layout(true).differs_from(&layout(false), false), LayoutChange::Kind);
        assert_eq!(
            layout(true).differs_from(&Layout::of(&StoreKind::Raw), true),
            LayoutChange::Kind
        );
    }
}

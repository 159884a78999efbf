//! The metadata that an input remembers from its last commit, to decide whether it needs another.

use std::borrow::Cow;

use super::OffsetMetadata;

pub(crate) enum StoredMetadata {
    /// The text with which the task was opened.
    Fetched(String),
    /// What the task has committed since, without the lineage. Comparing fields is much cheaper than encoding them.
    Written(Box<OffsetMetadata>),
}

impl StoredMetadata {
    pub(crate) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Fetched(text) => Cow::Borrowed(text.as_str()),
            Self::Written(metadata) => Cow::Owned(metadata.encode()),
        }
    }

    /// Returns whether `metadata` has the same text. Different fields can, because the encoding sorts the entries.
    pub(crate) fn matches(&self, metadata: &OffsetMetadata) -> bool {
        matches!(self, Self::Written(written) if **written == *metadata) || self.text() == metadata.encode()
    }
}

#[cfg(test)]
mod tests {
    use super::{OffsetMetadata, StoredMetadata};

    fn with_entries(names: [&str; 2]) -> OffsetMetadata {
        let mut metadata = OffsetMetadata::default();
        metadata
            .operators
            .named
            .extend(names.map(|name| (name.to_owned(), 1_i64)));
        metadata
    }

    #[test]
    fn metadata_matches_exactly_if_its_text_is_equal() {
        let metadata = with_entries(["a", "b"]);
        for stored in [
            StoredMetadata::Fetched(metadata.encode()),
            StoredMetadata::Written(Box::new(metadata)),
        ] {
            assert!(stored.matches(&with_entries(["a", "b"])));
            assert!(stored.matches(&with_entries(["b", "a"])));
            assert!(!stored.matches(&with_entries(["a", "c"])));
        }
    }
}

//! The line of the user's program that defined an operator, for build errors.
//!
//! Every function between a public DSL method and [`CallSite::caller`] needs `#[track_caller]`.
use std::{panic::Location, path::Path, sync::Arc};

use super::{Violation, ViolationKind};

/// A source location outside this crate, if one is known.
#[derive(Clone, Copy, Default)]
pub(crate) struct CallSite(Option<&'static Location<'static>>);

impl CallSite {
    #[track_caller]
    pub(crate) fn caller() -> Self {
        let caller = Location::caller();
        let sources = Path::new(file!()).ancestors().nth(2);
        let is_internal = sources.is_some_and(|sources| Path::new(caller.file()).starts_with(sources));
        Self((!is_internal).then_some(caller))
    }

    pub(crate) fn or(self, other: Option<Self>) -> Self {
        Self(self.0.or(other.and_then(|other| other.0)))
    }

    pub(crate) fn to_violation(self, kind: ViolationKind, name: &Arc<str>, message: String) -> Violation {
        Violation {
            kind,
            name: name.clone(),
            message: self.append_location(message),
        }
    }

    pub(crate) fn append_location(self, text: String) -> String {
        match self.0 {
            Some(location) => format!("{text} (at {location})"),
            None => text,
        }
    }
}

impl super::TopologyPlan<'_> {
    /// Appends the line that has created the topology's builder.
    pub fn with_builder_location(self, text: String) -> String {
        self.0.inner.created_at.append_location(text)
    }
}

//! The line of the user's program that defined an operator, for build errors.
//!
//! Every function between a public DSL method and [`CallSite::caller`] needs `#[track_caller]`.
use std::{panic::Location, path::Path, sync::Arc};

use super::{Violation, ViolationKind};
use crate::engine::call_place::{CallPlace, address_of};

/// The key of the builder among the sites of the nodes. No node can have this name.
pub(super) const BUILDER: &str = "#builder";

/// A source location outside this crate, if one is known.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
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
        let site = self.0.inner.sites.get(BUILDER).copied().unwrap_or_default();
        site.append_location(text)
    }

    /// Says in which operator and at which record a task calls a function of the topology, if it does so now.
    pub fn describe_call(self, place: &CallPlace) -> Option<String> {
        let data = &self.0.inner;
        place.describe(|address| {
            let is_called = |name: &Arc<str>| address_of(name) == address;
            let by_store = || data.nodes.iter().find(|node| node.stores.iter().any(is_called));
            let node = data.nodes.iter().find(|node| is_called(&node.name)).or_else(by_store)?;
            let site = data.sites.get(&node.name).copied().unwrap_or_default();
            let has_serdes = !node.source_topics().is_empty() || node.sink_topic().is_some();
            let hint = if has_serdes {
                ", whose serde may be waiting for a schema registry"
            } else {
                ""
            };
            Some(site.append_location(node.name.to_string()) + hint)
        })
    }
}

//! Generates names exactly as Kafka Streams does. To *consume an index* is to advance the builder's name counter.
use std::sync::Arc;

use super::{Builder, CallSite, Violation, ViolationKind};

impl Builder {
    fn next_index(&mut self) -> u32 {
        let index = self.counter;
        self.counter += 1;
        index
    }
    /// Returns `<prefix><index>`, consuming an index.
    pub(crate) fn new_processor_name(&mut self, prefix: &str) -> Arc<str> {
        let index = self.next_index();
        self.name_with_index(prefix, index)
    }
    /// Returns `<prefix><index>`, or the name that `keep_names` has put in its place.
    pub(crate) fn name_with_index(&mut self, prefix: &str, index: u32) -> Arc<str> {
        self.names.give(format!("{prefix}{index:010}"))
    }
    /// Returns a violation for each entry of `keep_names` that has had no effect.
    pub(super) fn unused_names(&self) -> impl Iterator<Item = (Violation, CallSite)> {
        self.names.unused().map(|name| {
            let message = "keep_names has no effect on this name; call it before the first source, or, if the topology has \
                changed again, remove the call and take a new one from a dry run";
            let violation = Violation {
                kind: ViolationKind::Argument,
                name: name.clone(),
                message: message.to_owned(),
            };
            (violation, self.names_site)
        })
    }
    /// Returns `<prefix>STATE-STORE-<index>`, consuming an index.
    pub(crate) fn new_store_name(&mut self, prefix: &str) -> Arc<str> {
        self.new_processor_name(&format!("{prefix}STATE-STORE-"))
    }
    /// Returns the given name or generates one. As in Java, only a generated name consumes an index.
    #[track_caller]
    pub(crate) fn name_or(&mut self, given: Option<&Arc<str>>, prefix: &str) -> Arc<str> {
        match given {
            Some(name) => {
                self.check_name(name);
                name.clone()
            }
            None => self.new_processor_name(prefix),
        }
    }
    /// Returns the given name or generates one, consuming an index either way.
    #[track_caller]
    pub(crate) fn name_consuming_index(&mut self, given: Option<&Arc<str>>, prefix: &str) -> Arc<str> {
        if given.is_some() {
            self.next_index();
        }
        self.name_or(given, prefix)
    }
    /// Returns the given name with a suffix or generates one, consuming an index either way.
    #[track_caller]
    pub(crate) fn suffixed(&mut self, given: Option<&Arc<str>>, suffix: &str, prefix: &str) -> Arc<str> {
        let given = given.map(|name| -> Arc<str> { format!("{name}{suffix}").into() });
        self.name_consuming_index(given.as_ref(), prefix)
    }
    /// Validates a name by the rules for topic names, because it becomes part of one.
    #[track_caller]
    pub(crate) fn check_name(&mut self, name: &Arc<str>) {
        if let Some(message) = name_problem(name) {
            self.violation(name, message);
        }
    }
}

pub(crate) fn name_problem(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("a name must not be empty".to_owned());
    }
    if name == "." || name == ".." {
        return Some("a name must not be `.` or `..`".to_owned());
    }
    if name.len() > 249 {
        return Some(format!(
            "a name may have at most 249 characters, but this one has {}",
            name.len()
        ));
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (!name.chars().all(legal)).then(|| "a name has only ASCII letters, digits, `.`, `_` and `-`".to_owned())
}

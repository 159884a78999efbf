//! Stops a serde at a rule of a schema. No rule is run, so it would write plain text, or read ciphertext as a value.
use std::fmt::Display;

use millstream::dsl::serde::SerdeError;

use super::{Format, IdSource, SchemaSerde, none_if_refused, unavailable};
use crate::framing::SchemaId;
use crate::registry::{Operation, Registered, RegistryError, Rule, Schema};
use crate::subject::in_context_of;

impl<F: Format> SchemaSerde<F> {
    /// Reads and writes as if the rule with this name did not exist.
    ///
    /// Millstream runs none of the rules in a schema's `ruleSet`. By default, an enabled rule therefore stops the task
    /// at the operation to which it applies. If you ignore an encryption rule, its fields are written as plain text and
    /// read as ciphertext.
    #[must_use]
    pub fn ignore_rule(mut self, name: &str) -> Self {
        self.registry = self.registry.ignore_rule(name);
        self
    }

    /// Describes the first rule that applies to the operation. `owner` says where the rules come from.
    pub(super) fn rule_error(&self, rules: &[Rule], operation: Operation, owner: impl Display) -> Option<String> {
        let is_ignored = |rule: &Rule| self.ignores_all_rules || self.registry.ignores_rule(&rule.name);
        let Rule { name, executor, .. } = rules
            .iter()
            .find(|rule| rule.applies_to(operation) && !is_ignored(rule))?;
        Some(format!(
            "{owner} has the rule `{name}` ({executor}), and Millstream runs no rules; if the records are right and \
             safe without it, call `ignore_rule({name:?})` on the serde or its registry"
        ))
    }

    pub(super) fn check_rules(&self, rules: &[Rule], operation: Operation, subject: &str) -> Result<(), SerdeError> {
        let message = self.rule_error(rules, operation, format_args!("the subject `{subject}`"));
        message.map(SerdeError::unavailable).map_or(Ok(()), Err)
    }

    /// The serde's own schema may be an older or a new version without rules, which would bypass those of the subject.
    pub(super) fn check_latest_rules(&self, subject: &str) -> Result<(), SerdeError> {
        match self.registry.latest(subject) {
            Ok(latest) => self.check_rules(&latest.rules, Operation::Write, subject),
            Err(RegistryError::Missing { .. }) => Ok(()),
            Err(error) => Err(unavailable(error)),
        }
    }

    pub(super) fn check_write_rules(&self, registered: &Registered, subject: &str) -> Result<(), SerdeError> {
        let rules = self.registry.rules_of(registered, subject).map_err(unavailable)?;
        self.check_rules(&rules, Operation::Write, subject)
    }

    /// Describes a migration rule between the written version of a subject and the serde's own. A version has the
    /// rules that lead to it from its predecessor, and back.
    pub(super) fn migration_error(
        &self,
        id: SchemaId,
        written: &Schema,
        subject: &str,
    ) -> Result<Option<String>, SerdeError> {
        let text = &self.format.schema().text;
        if text.is_empty() || *text == written.text {
            return Ok(None);
        }
        let normalize = self.registry.settings().normalize;
        let mut own = none_if_refused(self.register_or_find(subject, None, IdSource::LookedUp, normalize))?;
        if own.is_none() && self.topic_source() == IdSource::Latest {
            own = none_if_refused(self.registry.latest(subject))?;
        }
        let Some(to) = own.and_then(|own| own.version) else {
            return Ok(None);
        };
        let versions = none_if_refused(self.registry.versions_of(id, subject))?.unwrap_or_default();
        // If the registry's URL has the context, only its responses name it.
        let is_own = |other: &str| in_context_of(other, subject) == in_context_of(subject, other);
        let Some(&(_, from)) = versions.iter().find(|(other, _)| is_own(other)) else {
            return Ok(None);
        };
        let operation = if from < to {
            Operation::Upgrade
        } else {
            Operation::Downgrade
        };
        for version in (from.min(to)..=from.max(to)).skip(1) {
            let rules = none_if_refused(self.registry.version(subject, version))?.map(|found| found.rules);
            let owner = format!("version {version} of the subject `{subject}`");
            if let Some(message) = self.rule_error(&rules.unwrap_or_default(), operation, owner) {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }
}

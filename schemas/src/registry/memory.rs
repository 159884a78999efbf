//! An in-process registry for tests.
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Backend, Registered, RegistryError, Result, Rule, Schema};
use crate::framing::SchemaId;

#[derive(Default)]
pub(super) struct Memory(Mutex<Contents>);

#[derive(Default)]
struct Contents {
    /// A schema's ID is its index plus one.
    schemas: Vec<Schema>,
    /// One (subject, schema ID) pair for each registered version, in registration order.
    versions: Vec<(String, u32)>,
}

impl Contents {
    fn schema(&self, id: u32) -> Option<&Schema> {
        self.schemas.get(usize::try_from(id).ok()?.checked_sub(1)?)
    }
    fn id(&self, schema: &Schema) -> Option<u32> {
        let index = self.schemas.iter().position(|known| known == schema)?;
        u32::try_from(index + 1).ok()
    }
    fn schema_ids<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = u32> + 'a {
        let of_subject = self.versions.iter().filter(move |(known, _)| known == subject);
        of_subject.map(|(_, id)| *id)
    }
    /// Returns the registration of a schema ID under `subject`. Fails if the ID is `None` or is not in that subject.
    fn registered(&self, subject: &str, id: Option<u32>) -> Result<Registered> {
        let id = id.ok_or_else(|| not_found_error(subject))?;
        let index = self.schema_ids(subject).position(|known| known == id);
        Ok(Registered {
            id,
            guid: Some(guid(id)),
            version: u32::try_from(index.ok_or_else(|| not_found_error(subject))? + 1).ok(),
            schema: self.schema(id).cloned(),
            rules: Vec::new(),
        })
    }
}

/// Returns a GUID that is unique for each ID.
fn guid(id: u32) -> [u8; 16] {
    u128::from(id).to_be_bytes()
}

fn number(id: SchemaId) -> Option<u32> {
    match id {
        SchemaId::Number(number) => Some(number),
        SchemaId::Guid(id) => u32::try_from(u128::from_be_bytes(id)).ok(),
    }
}

fn not_found_error(subject: &str) -> RegistryError {
    RegistryError::Missing {
        what: format!("this schema under the subject `{subject}`"),
    }
}

impl Memory {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Backend for Memory {
    fn address(&self) -> String {
        "in memory".to_owned()
    }
    fn by_id(&self, id: SchemaId, _: &str) -> Result<(Schema, Vec<Rule>)> {
        let found = number(id).and_then(|number| self.lock().schema(number).cloned());
        Ok((found.ok_or_else(|| not_found_error(""))?, Vec::new()))
    }
    fn versions_of(&self, id: SchemaId, _: &str) -> Result<Vec<(String, u32)>> {
        let contents = self.lock();
        let of_id = contents.versions.iter().filter(|(_, known)| Some(*known) == number(id));
        let with_version = |(subject, id): &(String, u32)| {
            Some((subject.clone(), contents.registered(subject, Some(*id)).ok()?.version?))
        };
        Ok(of_id.filter_map(with_version).collect())
    }
    fn register(&self, subject: &str, schema: &Schema, _: bool) -> Result<Registered> {
        let mut contents = self.lock();
        let id = match contents.id(schema) {
            Some(id) => id,
            None => {
                contents.schemas.push(schema.clone());
                u32::try_from(contents.schemas.len()).unwrap_or(u32::MAX)
            }
        };
        if !contents.schema_ids(subject).any(|known| known == id) {
            contents.versions.push((subject.to_owned(), id));
        }
        contents.registered(subject, Some(id))
    }
    fn find(&self, subject: &str, schema: &Schema, _: bool) -> Result<Registered> {
        let contents = self.lock();
        contents.registered(subject, contents.id(schema))
    }
    fn version(&self, subject: &str, version: Option<u32>) -> Result<Registered> {
        let contents = self.lock();
        let id = match version.map(|version| usize::try_from(version).unwrap_or(0)) {
            None => contents.schema_ids(subject).last(),
            Some(version) => contents.schema_ids(subject).nth(version.wrapping_sub(1)),
        };
        contents.registered(subject, id)
    }
}

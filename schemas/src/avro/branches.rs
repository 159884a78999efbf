//! Makes a schema of its own from each named branch of a union, so that the branch can have its own subject.
use std::collections::{HashMap, HashSet};

use serde_json::{Value, value::RawValue};

use super::Avro;
use super::schema::{Kind, Types, namespace_of, qualified, unqualified};
use crate::registry::Schema;
use crate::serde::Variant;

/// Returns an entry for each branch of the schema `text`, which is the root of `types`, or none if it is no union.
pub(super) fn of_union(text: &str, types: &Types, references: &[(String, Schema)]) -> Vec<Option<Variant>> {
    let (Kind::Union(ids), Ok(texts)) = (&types[types.root].kind, serde_json::from_str::<Vec<&RawValue>>(text)) else {
        return Vec::new();
    };
    let (mut definitions, mut variants) = (HashMap::new(), Vec::new());
    for (id, text) in ids.iter().zip(texts) {
        let (text, node) = (self_contained(text.get(), &mut definitions), &types[*id]);
        variants.push(match references.iter().position(|(name, _)| *name == node.name) {
            _ if !node.is_named() => None,
            Some(index) => variant(&references[index].1.text, &references[..index]),
            None => variant(&text, references),
        });
    }
    variants
}

fn variant(text: &str, references: &[(String, Schema)]) -> Option<Variant> {
    let texts = Vec::from_iter(references.iter().map(|(_, schema)| schema.text.as_str()));
    let Avro::<()> { name, schema, .. } = Avro::new(text, &texts).ok()?;
    let mut needed: Vec<(String, Schema)> = Vec::new();
    for reference in references.iter().rev() {
        let users = needed.iter().map(|(_, schema)| schema).chain([&schema]);
        if users
            .flat_map(|user| &user.references)
            .any(|used| used.name == reference.0)
        {
            needed.insert(0, reference.clone());
        }
    }
    Some(Variant { name, schema, needed })
}

/// Copies the types that earlier branches define into a branch. If it uses none, it keeps its text, and so its ID.
fn self_contained(text: &str, definitions: &mut HashMap<String, Value>) -> String {
    let original: Value = serde_json::from_str(text).unwrap_or_default();
    let (mut json, defined) = (original.clone(), HashSet::new());
    Inliner { definitions, defined }.visit(&mut json, "");
    if json == original {
        text.to_owned()
    } else {
        json.to_string()
    }
}

struct Inliner<'a> {
    /// The named types of the union so far, by full name.
    definitions: &'a mut HashMap<String, Value>,
    /// The names that the current branch has defined so far.
    defined: HashSet<String>,
}

impl Inliner<'_> {
    fn visit(&mut self, json: &mut Value, namespace: &str) {
        match json {
            Value::String(name) => {
                let mut names = [qualified(name, namespace), name.clone()].into_iter();
                let found = names.find_map(|name| self.definitions.get_key_value(&name));
                if let Some((_, definition)) = found.filter(|(name, _)| !self.defined.contains(*name)) {
                    *json = definition.clone();
                    self.define(json, namespace);
                }
            }
            Value::Array(branches) => branches.iter_mut().for_each(|branch| self.visit(branch, namespace)),
            _ if matches!(json["type"].as_str(), Some("record" | "error" | "enum" | "fixed")) => {
                self.define(json, namespace)
            }
            _ => {
                let inner = match json["type"].as_str() {
                    Some("array") => "items",
                    Some("map") => "values",
                    _ => "type",
                };
                json.get_mut(inner)
                    .into_iter()
                    .for_each(|inner| self.visit(inner, namespace));
            }
        }
    }

    fn define(&mut self, json: &mut Value, namespace: &str) {
        let name = qualified(
            json["name"].as_str().unwrap_or_default(),
            json["namespace"].as_str().unwrap_or(namespace),
        );
        if !self.defined.insert(name.clone()) {
            *json = name.into();
            return;
        }
        // A copy may end up in another namespace.
        let mut definition = json.clone();
        (definition["name"], definition["namespace"]) = (unqualified(&name).into(), namespace_of(&name).into());
        self.definitions.entry(name.clone()).or_insert(definition);
        let fields = json
            .get_mut("fields")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        for field_type in fields.filter_map(|field| field.get_mut("type")) {
            self.visit(field_type, namespace_of(&name));
        }
    }
}

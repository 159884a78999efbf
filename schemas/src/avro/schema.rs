//! Parses Avro schemas. Names are not validated, because some producers use characters that the specification forbids.
use std::collections::HashMap;
use std::ops::Index;

use serde_json::Value;

use super::logical::Logical;
use crate::value::{Mismatch, Result};

/// The position of a type in [`Types`].
pub(super) type Id = usize;

/// All types of a schema and of the schemas that it references.
#[derive(Default)]
pub(crate) struct Types {
    pub(super) nodes: Vec<Node>,
    named: HashMap<String, Id>,
    pub(super) root: Id,
    /// The types that the most recently added schema uses, but that an earlier schema defines.
    pub(super) referenced_types: Vec<Id>,
}
millstream::internal::dsl::opaque_debug!(Types);

pub(crate) struct Node {
    pub(super) kind: Kind,
    /// The full name of a record, enum or fixed type. For other types, it is Avro's type name, such as `long`.
    pub(super) name: String,
    pub(super) logical: Option<Logical>,
    /// The JSON attributes, without nested types.
    pub(super) attributes: Value,
}
millstream::internal::dsl::opaque_debug!(Node);

pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Vec<String>),
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record(Vec<Field>),
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) id: Id,
    pub(super) default: Option<Value>,
}

pub(super) fn unqualified(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, name)| name)
}

pub(super) fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

pub(super) fn qualified(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        return name.trim_start_matches('.').to_owned();
    }
    format!("{namespace}.{name}")
}

fn strings(list: &Value) -> Option<Vec<String>> {
    list.as_array()?
        .iter()
        .map(|item| item.as_str().map(str::to_owned))
        .collect()
}

fn invalid(attribute: &str) -> Mismatch {
    Mismatch::new(format!("`{attribute}` is missing or invalid"))
}

impl Node {
    pub(super) fn is_named(&self) -> bool {
        matches!(self.kind, Kind::Record(_) | Kind::Enum(_) | Kind::Fixed(_))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }

    /// Returns whether `name` is the type's full or unqualified name.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || unqualified(&self.name) == name
    }

    /// Returns the type's aliases and its name, all qualified with their namespace.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        let aliases = strings(&self.attributes["aliases"]).into_iter().flatten();
        aliases
            .map(|alias| qualified(&alias, namespace_of(&self.name)))
            .chain([self.name.clone()])
    }

    pub(super) fn only_field(&self) -> Option<Id> {
        match &self.kind {
            Kind::Record(fields) if fields.len() == 1 => Some(fields[0].id),
            _ => None,
        }
    }

    /// If this is the record that `#[derive(AvroSchema)]` wraps around a newtype variant, returns the wrapped type.
    pub(super) fn variant_content(&self) -> Option<Id> {
        self.only_field()
            .filter(|_| self.attributes["org.apache.avro.rust.union_of_records"] == true)
    }
}

impl Index<Id> for Types {
    type Output = Node;
    #[inline]
    fn index(&self, id: Id) -> &Node {
        &self.nodes[id]
    }
}

impl Types {
    /// Parses a schema and makes it the `root`. The schema may use the named types of schemas that were added earlier.
    pub(super) fn add(&mut self, text: &str) -> Result<()> {
        self.referenced_types.clear();
        let json = serde_json::from_str(text).map_err(|error| Mismatch::new(error.to_string()));
        let root = json.and_then(|json| self.parse(&json, "", self.nodes.len()));
        self.root = root.map_err(|error| Mismatch::new(format!("invalid Avro schema: {error}")))?;
        Ok(())
    }

    /// Returns the branches of the root if it is a union, and otherwise the root.
    pub(super) fn alternatives(&self) -> &[Id] {
        match &self[self.root].kind {
            Kind::Union(branches) => branches,
            _ => std::slice::from_ref(&self.root),
        }
    }

    /// Puts the root in place of a branch of an earlier `union`, which becomes the root again.
    pub(super) fn replace_branch(&mut self, union: Id, index: usize) {
        if let Kind::Union(branches) = &mut self.nodes[union].kind {
            branches[index] = std::mem::replace(&mut self.root, union);
        }
    }

    /// Returns the named union branch with this name, or `None` unless there is exactly one.
    pub(super) fn branch_named(&self, branches: &[Id], name: &str) -> Option<Id> {
        let mut matching = branches
            .iter()
            .filter(|id| self[**id].is_named() && self[**id].has_name(name));
        matching.next().copied().filter(|_| matching.next().is_none())
    }

    /// Returns `T` if the union is `["null", T]` or `[T]`.
    pub(super) fn only_branch(&self, branches: &[Id]) -> Option<Id> {
        let mut others = branches.iter().filter(|id| !self[**id].is_null());
        others.next().copied().filter(|_| others.next().is_none())
    }

    /// Parses a type. `first` is the lowest ID of the schema being parsed. Lower IDs belong to earlier schemas.
    fn parse(&mut self, json: &Value, namespace: &str, first: Id) -> Result<Id> {
        let name = match json.get("type").unwrap_or(json) {
            Value::String(name) => name.as_str(),
            Value::Array(branches) => return self.union(branches, namespace, first),
            nested if json["type"].is_object() => return self.parse(nested, namespace, first),
            _ => return Err(invalid("type")),
        };
        let kind = match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "int" => Kind::Int,
            "long" => Kind::Long,
            "float" => Kind::Float,
            "double" => Kind::Double,
            "bytes" => Kind::Bytes,
            "string" => Kind::String,
            "array" if json.is_object() => Kind::Array(self.parse(&json["items"], namespace, first)?),
            "map" if json.is_object() => Kind::Map(self.parse(&json["values"], namespace, first)?),
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.define(json, namespace, first),
            _ => {
                let known = self.named.get(&qualified(name, namespace)).or(self.named.get(name));
                self.referenced_types.extend(known.filter(|id| **id < first));
                return known
                    .copied()
                    .ok_or_else(|| Mismatch::new(format!("unknown type `{name}`")));
            }
        };
        Ok(self.push(kind, name, json))
    }

    fn union(&mut self, branches: &[Value], namespace: &str, first: Id) -> Result<Id> {
        let mut ids: Vec<Id> = Vec::new();
        for branch in branches {
            let id = self.parse(branch, namespace, first)?;
            let repeated = |other: &Id| self[*other].name == self[id].name && self[*other].logical == self[id].logical;
            if matches!(self[id].kind, Kind::Union(_)) || ids.iter().any(repeated) {
                return Err(Mismatch::new("a union contains a union or the same type twice"));
            }
            ids.push(id);
        }
        Ok(self.push(Kind::Union(ids), "union", &Value::Null))
    }

    fn define(&mut self, json: &Value, namespace: &str, first: Id) -> Result<Id> {
        let name = json["name"].as_str().ok_or_else(|| invalid("name"))?;
        let name = qualified(name, json["namespace"].as_str().unwrap_or(namespace));
        let size = json["size"].as_u64().and_then(|size| u32::try_from(size).ok());
        let kind = match json["type"].as_str() {
            Some("fixed") => Kind::Fixed(size.ok_or_else(|| invalid("size"))? as usize),
            Some("enum") => Kind::Enum(strings(&json["symbols"]).ok_or_else(|| invalid("symbols"))?),
            _ => Kind::Record(Vec::new()),
        };
        // Define the name before parsing the fields, because a field of a recursive record refers to it.
        let id = self.push(kind, &name, json);
        if self
            .named
            .insert(name.clone(), id)
            .is_some_and(|earlier| earlier >= first)
        {
            return Err(Mismatch::new(format!("the type `{name}` is defined twice")));
        }
        if matches!(self[id].kind, Kind::Record(_)) {
            self.nodes[id].kind = Kind::Record(self.fields(&json["fields"], namespace_of(&name), first)?);
        }
        Ok(id)
    }

    fn fields(&mut self, list: &Value, namespace: &str, first: Id) -> Result<Vec<Field>> {
        let mut fields: Vec<Field> = Vec::new();
        for field in list.as_array().ok_or_else(|| invalid("fields"))? {
            let name = field["name"].as_str().ok_or_else(|| invalid("name"))?;
            if fields.iter().any(|known| known.name == name) {
                return Err(Mismatch::new("defined twice").within(name));
            }
            let id = self.parse(&field["type"], namespace, first);
            fields.push(Field {
                name: name.to_owned(),
                aliases: strings(&field["aliases"]).unwrap_or_default(),
                id: id.map_err(|error| error.within(name))?,
                default: field.get("default").cloned(),
            });
        }
        Ok(fields)
    }

    fn push(&mut self, kind: Kind, name: &str, json: &Value) -> Id {
        let attributes = json.as_object().into_iter().flatten();
        let attributes = attributes.filter(|(key, _)| !["fields", "items", "values"].contains(&key.as_str()));
        self.nodes.push(Node {
            logical: Logical::parse(&kind, name, json),
            kind,
            name: name.to_owned(),
            attributes: attributes.map(|(key, value)| (key.clone(), value.clone())).collect(),
        });
        self.nodes.len() - 1
    }
}

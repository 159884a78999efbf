//! Encodes a Rust value as Avro. For a type with a derived schema, the bytes are the same as `apache-avro` writes.
use super::binary::{Input, put_bytes, put_items, put_long, put_size};
use super::defaults::put_default;
use super::schema::{Field, Id, Kind, Node, Types};
use super::variants::MatchMode;
use crate::value::{Datum, Mismatch, Result, UNSIZED, parse_non_finite};

pub(super) struct Encoder<'a> {
    types: &'a Types,
    /// How often an enum variant was matched with a named union branch by position, because no branch had its name.
    pub(super) by_position: usize,
    pub(super) variants: MatchMode,
    /// Set if matching a variant by name has selected a different union branch than matching by position would have.
    pub(super) reordered: bool,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(types: &'a Types) -> Self {
        Self {
            types,
            by_position: 0,
            variants: MatchMode::ByName,
            reordered: false,
        }
    }

    /// Appends `datum` to `out`, encoded as the type `id`. A `Datum` is a value that serde has serialized into memory.
    pub(super) fn put(&mut self, id: Id, datum: &Datum, out: &mut Vec<u8>) -> Result<()> {
        let node = &self.types[id];
        match (&node.kind, datum) {
            (_, Datum::Tuple("", items)) if items.len() == 1 => self.put(id, &items[0], out),
            (Kind::Union(branches), _) => self.union(branches, datum, false, out),
            (_, Datum::Some(inner)) => self.put(id, inner, out),
            (Kind::Array(item) | Kind::Map(item), Datum::Newtype(UNSIZED, inner)) => {
                let mut whole = Vec::new();
                self.put(id, inner, &mut whole)?;
                self.sized_blocks(&node.kind, *item, &whole, out)
            }
            (_, Datum::Newtype(name, inner)) => self.put(
                node.only_field().filter(|_| node.has_name(name)).unwrap_or(id),
                inner,
                out,
            ),
            (Kind::Record(fields), Datum::Struct(_, values)) => {
                self.record(fields, values, |name| Some(*name), out).map_err(|error| {
                    let unknown = values
                        .iter()
                        .find(|(name, _)| !fields.iter().any(|field| has_name_or_alias(field, name)));
                    unknown.map_or(error, |(name, _)| Mismatch::new("not in the schema").within(name))
                })
            }
            (Kind::Record(fields), Datum::Map(entries)) => self.record(fields, entries, text, out),
            (Kind::Record(fields), Datum::Tuple(_, items)) if fields.len() == items.len() => fields
                .iter()
                .zip(items)
                .try_for_each(|(field, item)| self.put(field.id, item, out).map_err(|error| error.within(&field.name))),
            (Kind::Record(fields), Datum::Null(name)) if fields.is_empty() && *name != "null" => Ok(()),
            (Kind::Array(item), Datum::Seq(items) | Datum::Tuple(_, items)) => {
                put_items(items.iter(), out, |value, out| self.put(*item, value, out))
            }
            (Kind::Map(item), Datum::Map(entries)) => put_items(entries.iter(), out, |(key, value), out| {
                let key = text(key).ok_or_else(|| Mismatch::new("the keys of an Avro map must be strings"))?;
                put_bytes(key.as_bytes(), out);
                self.put(*item, value, out)
            }),
            _ => scalar(node, node.to_underlying(datum)?.as_ref().unwrap_or(datum), out)
                .ok_or_else(|| unwritable_error(node)),
        }
    }

    /// Splits a collection of unknown length into blocks as `apache-avro` does, so that stored keys keep their bytes.
    fn sized_blocks(&self, kind: &Kind, item: Id, whole: &[u8], out: &mut Vec<u8>) -> Result<()> {
        const BLOCK_SIZE: usize = 1024;
        let mut input = Input::new(whole);
        let total = input.block()?;
        let (mut start, mut count) = (input.rest, 0);
        for position in 1..=total {
            if matches!(kind, Kind::Map(_)) {
                input.string()?;
            }
            input.skip(self.types, item, 0)?;
            count += 1;
            let block = &start[..start.len() - input.rest.len()];
            if block.len() >= BLOCK_SIZE || position == total {
                put_long(-count, out);
                put_bytes(block, out);
                (start, count) = (input.rest, 0);
            }
        }
        out.push(0);
        Ok(())
    }

    fn record<N>(
        &mut self,
        fields: &[Field],
        values: &[(N, Datum)],
        name: impl Fn(&N) -> Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut used = 0;
        for field in fields {
            // Try the next value first, because the values are usually in the order of the schema's fields.
            let value = values
                .get(used)
                .into_iter()
                .chain(values)
                .find(|(key, _)| name(key) == Some(&field.name));
            let is_alias = |key: &str| has_name_or_alias(field, key) && fields.iter().all(|other| other.name != key);
            let value = value.or_else(|| values.iter().find(|(key, _)| name(key).is_some_and(is_alias)));
            used += usize::from(value.is_some());
            let written = match value {
                Some((_, value)) => self.put(field.id, value, out),
                None => put_default(self.types, field, out),
            };
            written.map_err(|error| error.within(&field.name))?;
        }
        if used < values.len() {
            return Err(Mismatch::new("the value has a field that is not in the schema"));
        }
        Ok(())
    }

    /// Encodes a value as a union branch. `in_option` is true inside an `Option`, whose `None` is the null branch.
    fn union(&mut self, branches: &[Id], datum: &Datum, in_option: bool, out: &mut Vec<u8>) -> Result<()> {
        let types = self.types;
        let find_branch = |name| types.branch_named(branches, name);
        let (variant, content) = match datum {
            Datum::Some(inner) => {
                return match types.only_branch(branches) {
                    Some(only) => self.put(select(branches, only, out), inner, out),
                    None => self.union(branches, inner, true, out),
                };
            }
            Datum::Newtype(name, inner) if find_branch(name).is_none() => {
                return self.union(branches, inner, in_option, out);
            }
            Datum::Variant(variant, content) => (variant, content.as_deref()),
            _ => return self.untagged(branches, datum, out),
        };
        if let Some(symbols) = find_branch(variant.enum_name).filter(|id| matches!(types[*id].kind, Kind::Enum(_))) {
            return self.put(select(branches, symbols, out), datum, out);
        }
        let by_name = find_branch(variant.name).filter(|id| match (self.variants, content) {
            (MatchMode::ByPosition, _) => false,
            // A variant with `#[serde(skip)]` has no branch in a derived schema, but serde still counts it in
            // `variant.index`. So prefer the branch with the variant's name, if it clearly belongs to this variant.
            (MatchMode::Derived, None) => matches!(&types[*id].kind, Kind::Record(fields) if fields.is_empty()),
            (MatchMode::Derived, Some(content)) => {
                types[*id].variant_content().is_some() || is_own_type(&types[*id], content)
            }
            _ => true,
        });
        let mut candidates = branches
            .iter()
            .copied()
            .filter(|id| !(in_option && types[*id].is_null()));
        let no_match_error = || {
            Mismatch::new(format!(
                "no union branch matches the variant `{}`; give it the name of its branch",
                variant.name
            ))
        };
        let at_position = candidates.nth(variant.index as usize);
        let id = by_name.or(at_position).ok_or_else(no_match_error)?;
        if self.variants == MatchMode::ByPosition
            && types[id].variant_content().is_some()
            && !types[id].has_name(variant.name)
        {
            return Err(no_match_error());
        }
        self.reordered |= Some(id) != at_position;
        if by_name.is_none() && matches!(self.variants, MatchMode::Unspecified | MatchMode::ByName) {
            if matches!(content, Some(Datum::Struct(name, _)) if find_branch(name).is_some_and(|other| other != id)) {
                return Err(no_match_error());
            }
            self.by_position += usize::from(types[id].is_named());
        }
        select(branches, id, out);
        self.put(
            types[id].variant_content().unwrap_or(id),
            content.unwrap_or(&Datum::Null(variant.name)),
            out,
        )
    }

    /// Encodes a value that is not an enum variant as a union branch. Prefers a branch of exactly the value's type.
    /// Otherwise it uses the first branch that the value fits.
    fn untagged(&mut self, branches: &[Id], datum: &Datum, out: &mut Vec<u8>) -> Result<()> {
        let types = self.types;
        let has_own = branches.iter().any(|id| is_own_type(&types[*id], datum));
        let all = branches
            .iter()
            .copied()
            .filter(|id| !has_own || is_own_type(&types[*id], datum));
        // An integer becomes a float only if nothing else fits.
        let is_float = |id: &Id| matches!(types[*id].kind, Kind::Float | Kind::Double);
        let mut candidates = all.clone().filter(|id| !is_float(id)).chain(all.filter(is_float));
        let (start, by_position, mut failure) = (out.len(), self.by_position, None);
        let is_record = |id: Id| matches!(types[id].kind, Kind::Record(_));
        while let Some(id) = candidates.next() {
            let Err(error) = self.put(select(branches, id, out), datum, out) else {
                let also_fits = |other| is_record(other) && Self::new(types).put(other, datum, &mut Vec::new()).is_ok();
                if is_record(id) && candidates.any(also_fits) {
                    return Err(Mismatch::new(
                        "the value fits several records of the union; use an enum whose variants have their names",
                    ));
                }
                return Ok(());
            };
            out.truncate(start);
            self.by_position = by_position;
            failure = failure.or((has_own || types.only_branch(branches) == Some(id)).then_some(error));
        }
        Err(failure.unwrap_or_else(|| Mismatch::new("the value fits no branch of the union")))
    }
}

/// Writes the index of a branch and returns the branch.
fn select(branches: &[Id], id: Id, out: &mut Vec<u8>) -> Id {
    put_size(branches.iter().take_while(|other| **other != id).count(), out);
    id
}

fn has_name_or_alias(field: &Field, name: &str) -> bool {
    field.name == name || field.aliases.iter().any(|alias| alias == name)
}

/// Returns whether `node` is exactly the Avro type that corresponds to the value's Rust type.
fn is_own_type(node: &Node, datum: &Datum) -> bool {
    match (&node.kind, datum) {
        (Kind::Record(fields), Datum::Tuple("", items)) => fields.len() == items.len(),
        (
            _,
            Datum::Null(name)
            | Datum::Int(_, name)
            | Datum::Struct(name, _)
            | Datum::Tuple(name, _)
            | Datum::Newtype(name, _),
        ) => node.has_name(name),
        (Kind::Fixed(_), Datum::U128(_)) => node.has_name("u128"),
        (Kind::Float, Datum::F32(_))
        | (Kind::Double, Datum::F64(_))
        | (Kind::String, Datum::Str(_))
        | (Kind::Array(_), Datum::Seq(_)) => true,
        _ => false,
    }
}

fn text(datum: &Datum) -> Option<&str> {
    match datum {
        Datum::Str(text) => Some(text),
        Datum::Variant(variant, None) => Some(variant.name),
        _ => None,
    }
}

fn unwritable_error(node: &Node) -> Mismatch {
    Mismatch::new(format!("the value cannot be written as `{}`", node.name))
}

fn float(datum: &Datum) -> Option<f64> {
    match datum {
        Datum::F32(number) => Some((*number).into()),
        Datum::F64(number) => Some(*number),
        Datum::Int(number, _) => Some(*number as f64).filter(|float| *float as i128 == *number),
        Datum::Str(text) => parse_non_finite(text),
        _ => None,
    }
}

/// Narrows a number if that keeps its value or its shortest decimal form.
fn narrow(wide: f64) -> Option<f32> {
    let narrow = wide as f32;
    (f64::from(narrow) == wide || narrow.to_string() == wide.to_string()).then_some(narrow)
}

fn scalar(node: &Node, datum: &Datum, out: &mut Vec<u8>) -> Option<()> {
    match (&node.kind, datum) {
        (Kind::Null, Datum::Null(_)) => {}
        (Kind::Null, Datum::Tuple(_, items)) if items.is_empty() => {}
        (Kind::Boolean, Datum::Bool(value)) => out.push((*value).into()),
        (Kind::Int, Datum::Int(number, _)) => put_long(i32::try_from(*number).ok()?.into(), out),
        (Kind::Long, Datum::Int(number, _)) => put_long(i64::try_from(*number).ok()?, out),
        (Kind::Float, _) => out.extend(narrow(float(datum)?)?.to_le_bytes()),
        (Kind::Double, _) => out.extend(float(datum)?.to_le_bytes()),
        (Kind::String, _) => put_bytes(text(datum)?.as_bytes(), out),
        (Kind::Enum(symbols), _) => put_size(symbols.iter().position(|symbol| text(datum) == Some(symbol))?, out),
        (Kind::Bytes, Datum::Bytes(bytes)) => put_bytes(bytes, out),
        (Kind::Bytes, _) => put_bytes(&datum.to_bytes()?, out),
        (Kind::Fixed(size), _) => out.extend(datum.to_bytes().filter(|bytes| bytes.len() == *size)?),
        _ => return None,
    }
    Some(())
}

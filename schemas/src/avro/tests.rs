//! Compares schema resolution with Java Avro 1.12.2, on pairs of schemas that `tests/java/AvroPairs.java` generates.
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;

use super::binary::Input;
use super::decode::Decoder;
use super::resolve::resolve;
use super::rewrite::Step;
use super::schema::{Id, Kind, Types};

const SAMPLE: &str = include_str!("../../tests/files/avro-pairs.tsv");

fn parse_schema(text: &str) -> Types {
    let mut types = Types::default();
    types.add(text).unwrap();
    types
}

/// Formats an encoded value for comparison, ignoring how its arrays and maps are divided into blocks.
fn canonical(types: &Types, id: Id, input: &mut Input<'_>) -> String {
    match &types[id].kind {
        Kind::Record(fields) => fields.iter().map(|field| canonical(types, field.id, input)).collect(),
        Kind::Union(branches) => {
            let branch = *input.read_indexed(branches).unwrap();
            format!("{}({})", types[branch].name, canonical(types, branch, input))
        }
        kind @ (Kind::Array(item) | Kind::Map(item)) => {
            let mut items = Vec::new();
            while let count @ 1.. = input.block().unwrap() {
                for _ in 0..count {
                    let key = matches!(kind, Kind::Map(_)).then(|| input.string().unwrap());
                    items.push((key, canonical(types, *item, input)));
                }
            }
            format!("{items:?}")
        }
        _ => {
            let start = input.rest;
            input.skip(types, id, 0).unwrap();
            format!("{:?}", &start[..start.len() - input.rest.len()])
        }
    }
}

fn columns(line: &str) -> [&str; 5] {
    line.split('\t').collect::<Vec<_>>().try_into().unwrap()
}

/// To check more pairs, set `MILLSTREAM_AVRO_PAIRS` to the path of a larger file from `AvroPairs.java`.
#[test]
fn schema_resolution_matches_java() {
    let pairs =
        std::env::var("MILLSTREAM_AVRO_PAIRS").map_or(SAMPLE.to_owned(), |path| std::fs::read_to_string(path).unwrap());
    let (mut different, mut failures) = (Vec::new(), 0);
    for [seed, writer, reader, payload, java] in pairs.lines().map(columns) {
        let (reader, payload) = (parse_schema(reader), BASE64_STANDARD.decode(payload).unwrap());
        let value = |bytes: &[u8]| {
            let mut input = Input::new(bytes);
            let exact = canonical(&reader, reader.root, &mut input);
            assert!(input.rest.is_empty(), "seed {seed}");
            (exact, Decoder::new(&reader, bytes).read::<Value>().unwrap())
        };
        let mut plan = resolve(parse_schema(writer), &reader);
        for step in plan.steps.iter_mut().filter(|step| matches!(step, Step::Convert(..))) {
            *step = Step::Fail(crate::value::Mismatch::new("outside the specification"));
        }
        let ours = plan.rewrite(&reader, &payload).map(|bytes| value(&bytes));
        let java = (java != "!").then(|| value(&BASE64_STANDARD.decode(java).unwrap()));
        failures += usize::from(java.is_none());
        if ours.as_ref().ok() != java.as_ref() {
            different.push(format!("seed {seed}: {ours:?}, Java: {java:?}"));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert!((1..pairs.lines().count() / 2).contains(&failures));
}

#[test]
fn corrupt_payloads_and_schemas_never_panic() {
    for [_, writer, reader, payload, _] in SAMPLE.lines().map(columns) {
        let (reader, payload) = (parse_schema(reader), BASE64_STANDARD.decode(payload).unwrap());
        let read = |plan: &super::Plan, payload: &[u8]| {
            Decoder::new(&reader, &plan.rewrite(&reader, payload)?).read::<Value>()
        };
        let plan = resolve(parse_schema(writer), &reader);
        for index in 0..payload.len().min(40) {
            assert!(read(&plan, &payload[..index]).is_err());
            for byte in [0, 1, 0x7e, 0xff] {
                let _ = read(&plan, &[&payload[..index], &[byte], &payload[index + 1..]].concat());
            }
        }
        let words: Vec<&str> = writer.split('"').collect();
        for index in (1..words.len().min(60)).step_by(2) {
            let (mut changed, mut types) = (words.clone(), Types::default());
            changed[index] = words[index * 7 % (words.len() - 1)];
            if types.add(&changed.join("\"")).is_ok() {
                let _ = read(&resolve(types, &reader), &payload);
            }
        }
    }
}

#[test]
fn unbounded_values_are_rejected() {
    let list = parse_schema(r#"{"type":"record","name":"A","fields":[{"name":"a","type":"A"}]}"#);
    assert!(Decoder::new(&list, &[]).read::<Value>().is_err());
    assert!(Input::new(&[]).skip(&list, list.root, 0).is_err());
    let nulls = parse_schema(r#"{"type":"array","items":"null"}"#);
    assert!(
        Decoder::new(&nulls, &[0xfe, 0xff, 0xff, 0xff, 0x7f, 0])
            .read::<Value>()
            .is_err()
    );
}

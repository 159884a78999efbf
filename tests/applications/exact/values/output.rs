//! The repartition topic before a sink does not change what the sink writes.
use millstream::{
    dsl::serde::{SerdeContext, SerdeError},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use super::{START, driver, exact, pipe, text, values};
use crate::support::site::{HOUR, TestEnv, ago};

/// `"email": null` deletes the address, and no field leaves it unchanged.
#[derive(Clone, Serialize, Deserialize)]
struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    email: Option<Option<String>>,
}

millstream::json_serde!(Patch);

fn rekeyed(builder: &StreamsBuilder) -> KStream<String, String> {
    text(builder, "in").select_key(|key, _| key.to_uppercase())
}

/// Puts the topic before the text and into a header. It reads only what it has written for an internal topic.
struct WithTopic;

impl Serde<String> for WithTopic {
    fn serialize(&self, _: &String, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(SerdeError::new("only for topics"))
    }
    fn serialize_at(&self, text: &String, at: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        at.headers.add("topic", Some(at.topic.as_bytes()));
        StringSerde.serialize(&format!("{}:{text}", at.topic), out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        let text = StringSerde.deserialize(bytes)?;
        let (_, text) = text.split_once("-repartition:").ok_or(SerdeError::new("write-only"))?;
        Ok(text.to_owned())
    }
}

#[test]
fn a_key_change_does_not_alter_the_value() {
    let driver = driver(&|b| rekeyed(b).map_values(|_| Patch { email: Some(None) }).to("out"));
    pipe(&driver, "in", "ann", "forget");
    assert_eq!(values(&driver), [r#"{"email":null}"#]);
}

#[test]
fn write_only_serdes_write_once_and_for_the_chosen_topic() {
    let driver = driver(&|b| {
        let produced = Produced::options().with(WithTopic, WithTopic);
        rekeyed(b).to_dynamic_with(|_, topic| topic.clone(), produced);
    });
    pipe(&driver, "in", "ann", "uk");
    let record = &driver.produced_to("uk")[0];
    assert_eq!(record.key.as_deref(), Some(&b"uk:ANN"[..]));
    assert_eq!(record.value.as_deref(), Some(&b"uk:uk"[..]));
    let headers = Vec::from_iter(record.headers.iter().map(|header| header.value.as_deref()));
    assert_eq!(headers, [Some(&b"uk"[..]); 2]);
}

#[tokio::test]
async fn a_partitioner_gets_the_original_value_and_the_count_of_the_output_topic() {
    let env = TestEnv::new(&["in"], 2);
    env.cluster.create_topics(&["out"], 5).unwrap();
    env.write("in", [("all", 5, ago(HOUR)), ("none", 0, ago(HOUR))]);
    let topology = exact(&|b| {
        let copies = |topic: &str, _: &String, copies: &String, count: i32| {
            assert_eq!((topic, count), ("out", 5));
            Some((0..copies.parse().unwrap()).collect())
        };
        let rekeyed = b
            .stream::<String, i64>("in")
            .map(|key, n| (key.to_uppercase(), n.to_string()));
        rekeyed.to(Produced::topic("out").value_serde(WithTopic).partitioner(copies));
    });
    env.run(topology).await.unwrap();
    let output = env.cluster.read("out", StringSerde, StringSerde).unwrap();
    assert_eq!(output, vec![("ALL".to_owned(), "out:5".to_owned()); 5]);
}

#[test]
fn a_waiting_record_of_an_earlier_release_is_serialized_for_the_output_topic() {
    let topology = exact(&|b| rekeyed(b).to(Produced::topic("out").value_serde(WithTopic)));
    let mut sources = topology.subtopologies().iter().flat_map(|part| &part.sources);
    let repartition = sources.next_back().unwrap().full_name("shop");
    let builder = TopologyTestDriver::builder(&topology).application_id("shop");
    let driver = builder.initial_wall_clock_ms(START).build().unwrap();
    pipe(&driver, &repartition, "ANN", &format!("{repartition}:tea"));
    assert_eq!(values(&driver), ["out:tea"]);
    let error = driver.pipe_at(&repartition, String::new(), String::new(), START);
    assert!(error.unwrap_err().to_string().contains("Deserialization"));
}

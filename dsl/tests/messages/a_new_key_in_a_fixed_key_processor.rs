//! A fixed-key processor cannot change the key.
use millstream_dsl::prelude::*;

struct Rename;
impl FixedKeyProcessor<String, String, String> for Rename {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, String>,
        record: FixedKeyRecord<'_, String, String>,
    ) -> Result<(), BoxError> {
        let key = record.key().to_uppercase();
        ctx.forward(record.with_key(&key))?;
        Ok(())
    }
}

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("in").process_values(|| Rename).to("out");
}

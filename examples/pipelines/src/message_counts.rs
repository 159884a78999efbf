//! Counts the messages that `amqp_bridge` has copied, by routing key. Messages with a repeated ID are counted once.
use millstream::prelude::*;

use crate::amqp_bridge::{Message, TOPIC};

pub(crate) fn topology(builder: &StreamsBuilder) -> Result<Topology, BuildError> {
    // A clock that is an hour ahead only shortens the day in which a repeated ID is recognized.
    let messages = Consumed::topic(TOPIC).max_ahead(hours(1));
    builder
        .stream(messages.with(StringSerde, json::<Message>()))
        .deduplicate_with(|_, message| message.id.clone(), hours(24), "seen")
        .group_by_key()
        .count_with(Materialized::named("counts"))
        .to_stream()
        .to("message-counts");
    builder.build()
}

import java.time.Duration;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;

/** The back-fill topology on Kafka Streams. Arguments: bootstrap, application ID, input, state directory, grace in seconds, records. */
public final class Backfill {
    public static void main(String[] args) throws Exception {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", args[1]);
        config.put("state.dir", args[3]);
        config.put("processing.guarantee", "exactly_once_v2");
        // An aborted transaction would make the latch count records twice.
        config.put("producer.transaction.timeout.ms", "120000");
        config.put("default.key.serde", Serdes.LongSerde.class);
        config.put("default.value.serde", Serdes.LongSerde.class);
        config.put("dsl.store.suppliers.class", "org.apache.kafka.streams.state.BuiltInDslStoreSuppliers$InMemoryDslStoreSuppliers");
        CountDownLatch remaining = new CountDownLatch(Integer.parseInt(args[5]));
        StreamsBuilder builder = new StreamsBuilder();
        builder.<Long, Long>stream(args[2])
            .selectKey((card, merchant) -> merchant)
            .repartition()
            .peek((merchant, value) -> remaining.countDown())
            .groupByKey()
            .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofSeconds(Long.parseLong(args[4]))))
            .count()
            .toStream()
            .map((window, count) -> KeyValue.pair(window.window().start() + window.key(), count))
            .to(args[1] + "-out", Produced.with(Serdes.Long(), Serdes.Long()));
        try (KafkaStreams streams = new KafkaStreams(builder.build(), config)) {
            streams.start();
            if (!remaining.await(10, TimeUnit.MINUTES)) throw new IllegalStateException("timed out in state " + streams.state());
        }
    }
}

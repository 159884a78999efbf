package compare;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.stream.LongStream;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/** The workload of ShuffleBench, as in {@code bench/src/bin/compare/topologies/shuffle.rs}. */
final class Shuffle extends ContextualProcessor<String, byte[], String, byte[]> {
    private static final int RULES = 1_000_000;
    private static final long SHARE = Long.MAX_VALUE / RULES;
    private static final int MATCHES_PER_EVENT = 10;
    private static final String STORE = "consumers";

    private KeyValueStore<String, byte[]> store;

    static void define(StreamsBuilder builder, String input, String output) {
        long[] starts = LongStream.range(0, RULES).map(rule -> rule * SHARE).toArray();
        builder.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(STORE), Serdes.String(), Serdes.ByteArray()));
        builder.stream(input, Consumed.with(Serdes.ByteArray(), Serdes.ByteArray()))
            .flatMap((_, record) -> matches(starts, record))
            .repartition(Repartitioned.with(Serdes.String(), Serdes.ByteArray()))
            .process(Shuffle::new, STORE)
            .to(output, Produced.with(Serdes.String(), Serdes.ByteArray()));
    }

    private static List<KeyValue<String, byte[]>> matches(long[] starts, byte[] record) {
        var words = ByteBuffer.wrap(record);
        long hash = mix(words.getLong() ^ mix(words.getLong())) >>> 1;
        int found = Arrays.binarySearch(starts, hash);
        int rule = found >= 0 ? found : -found - 2;
        return hash - starts[rule] < SHARE / 5 ? List.of(KeyValue.pair("consumer-" + rule, record)) : List.of();
    }

    private static long mix(long n) {
        n = (n ^ n >>> 30) * 0xbf58476d1ce4e5b9L;
        n = (n ^ n >>> 27) * 0x94d049bb133111ebL;
        return n ^ n >>> 31;
    }

    @Override
    public void process(Record<String, byte[]> record) {
        if (store == null) store = context().getStateStore(STORE);
        String consumer = record.key();
        long count = consumer.charAt(consumer.length() - 1) - '0', sum = 0, first = record.timestamp();
        byte[] state = store.get(consumer);
        if (state != null) {
            var words = ByteBuffer.wrap(state);
            count = words.getLong();
            sum = words.getLong();
            if (count > 0) first = words.getLong();
        }
        sum += ByteBuffer.wrap(record.value()).getLong();
        state = ByteBuffer.allocate(32).putLong(count + 1).putLong(sum).putLong(first).putLong(record.timestamp()).array();
        if (count + 1 == MATCHES_PER_EVENT) {
            context().forward(record.withValue(state));
            state = new byte[32];
        }
        store.put(consumer, state);
    }
}

package compare;

import java.nio.ByteBuffer;
import java.util.Arrays;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.api.*;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/** The job of {@code bench/src/recommendations.rs}, with one repartition, binary rows and a record cache on each store. */
final class Neighbours {
    private static final int LENGTH = 20;
    private static final Serde<Long> LONG = Serdes.Long();
    private static final Serde<long[]> LONGS = Serdes.serdeFrom((topic, numbers) -> {
        if (numbers == null) return null;
        ByteBuffer buffer = ByteBuffer.allocate(8 * numbers.length);
        buffer.asLongBuffer().put(numbers);
        return buffer.array();
    }, (topic, bytes) -> {
        if (bytes == null) return null;
        long[] numbers = new long[bytes.length / 8];
        ByteBuffer.wrap(bytes).asLongBuffer().get(numbers);
        return numbers;
    });

    private Neighbours() { }

    static KStream<Long, long[][]> of(StreamsBuilder builder, KStream<Long, Long> clicks) {
        builder.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore("seen"), LONG, LONGS).withCachingEnabled());
        builder.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore("counts"), LONGS, LONG).withCachingEnabled());
        var lists = Materialized.<Long, long[], KeyValueStore<Bytes, byte[]>>as("neighbours").withKeySerde(LONG).withValueSerde(LONGS);
        return clicks.process(Pairs::new, "seen")
            .repartition(Repartitioned.with(LONG, LONG).withName("pairs"))
            .processValues(Counts::new, "counts")
            .groupByKey().aggregate(() -> new long[0], (item, pair, list) -> rank(list, pair[0], pair[1]), lists)
            .toStream().mapValues(list -> {
                long[][] pairs = new long[list.length / 2][];
                Arrays.setAll(pairs, n -> Arrays.copyOfRange(list, 2 * n, 2 * n + 2));
                return pairs;
            });
    }

    /** The list alternates items and counts. Counts only grow, so no item outside it can belong there. */
    private static long[] rank(long[] list, long item, long count) {
        int at = 0;
        while (at < list.length && list[at] != item) at += 2;
        long[] ranked = Arrays.copyOf(list, Math.max(list.length, at + 2));
        for (; at > 0 && (ranked[at - 1] < count || (ranked[at - 1] == count && ranked[at - 2] > item)); at -= 2) {
            System.arraycopy(ranked, at - 2, ranked, at, 2);
        }
        ranked[at] = item;
        ranked[at + 1] = count;
        return ranked.length > 2 * LENGTH ? Arrays.copyOf(ranked, 2 * LENGTH) : ranked;
    }

    private static final class Pairs extends ContextualProcessor<Long, Long, Long, Long> {
        private KeyValueStore<Long, long[]> visits;

        @Override
        public void process(Record<Long, Long> click) {
            if (visits == null) visits = context().getStateStore("seen");
            long item = click.value();
            long[] seen = visits.get(click.key());
            if (seen == null) seen = new long[0];
            int at = 0;
            while (at < seen.length && seen[at] != item) at++;
            if (at == seen.length) {
                for (int n = 0; n < Math.min(5, seen.length); n++) {
                    context().forward(new Record<>(item, seen[n], click.timestamp()));
                    context().forward(new Record<>(seen[n], item, click.timestamp()));
                }
                seen = Arrays.copyOf(seen, Math.min(LENGTH, seen.length + 1));
            }
            System.arraycopy(seen, 0, seen, 1, Math.min(at, seen.length - 1));
            seen[0] = item;
            visits.put(click.key(), seen);
        }
    }

    private static final class Counts extends ContextualFixedKeyProcessor<Long, Long, long[]> {
        private KeyValueStore<long[], Long> counts;

        @Override
        public void process(FixedKeyRecord<Long, Long> pair) {
            if (counts == null) counts = context().getStateStore("counts");
            long[] key = {pair.key(), pair.value()};
            Long before = counts.get(key);
            long count = before == null ? 1 : before + 1;
            counts.put(key, count);
            context().forward(pair.withValue(new long[] {pair.value(), count}));
        }
    }
}

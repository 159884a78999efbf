import java.util.*;
import java.util.concurrent.*;
import org.apache.pulsar.client.admin.PulsarAdmin;
import org.apache.pulsar.client.api.*;
import org.apache.pulsar.common.policies.data.BacklogQuota;

/** Pulsar's Java client. The formats are `single`, `chunked`, `schema`, a compression type, and batches without compression. */
public class PulsarClient extends Client {
    private final PulsarAdmin admin;
    private final org.apache.pulsar.client.api.PulsarClient pulsar;
    private final Map<String, List<Consumer<byte[]>>> keyShared = new HashMap<>();

    PulsarClient(int webPort) throws Exception {
        var url = "http://127.0.0.1:" + webPort;
        var token = System.getProperty("token");
        admin = PulsarAdmin.builder().serviceHttpUrl(url).authentication(AuthenticationFactory.token(token)).build();
        pulsar = org.apache.pulsar.client.api.PulsarClient.builder().serviceUrl(url).authentication(AuthenticationFactory.token(token)).build();
    }

    /** The subscription `retained` keeps all messages, as a retention policy would. */
    void create(String topic, int partitions) throws Exception {
        if (partitions == 0) admin.topics().createNonPartitionedTopic(topic);
        else admin.topics().createPartitionedTopic(topic, partitions);
        admin.topics().createSubscription(topic, "retained", MessageId.earliest);
    }

    void administer(String topic, String command) throws Exception {
        var topics = admin.topics();
        switch (command) {
            case "grow" -> topics.updatePartitionedTopic(topic, 2 * topics.getPartitionedTopicMetadata(topic).partitions);
            case "keep-duplicates" -> admin.namespaces().setDeduplicationStatus("public/default", false);
            case "unload" -> topics.unload(topic);
            case "release" -> topics.deleteSubscription(topic, "retained");
            case "trim" -> topics.trimTopic(topic);
            case "compact" -> {
                topics.triggerCompaction(topic);
                while (topics.compactionStatus(topic).status.name().equals("RUNNING")) Thread.sleep(100);
            }
            case "enforce-schema" -> {
                admin.schemas().createSchema(topic, Schema.STRING.getSchemaInfo());
                admin.namespaces().setSchemaValidationEnforced("public/default", true);
            }
            case "bound" -> {
                topics.createSubscription(topic, "independent", MessageId.earliest);
                var quota = BacklogQuota.builder().limitSize(100_000).retentionPolicy(BacklogQuota.RetentionPolicy.producer_exception);
                admin.namespaces().setBacklogQuota("public/default", quota.build());
            }
            case "share-keys" -> {
                var builder = consumer(topic).subscriptionType(SubscriptionType.Key_Shared);
                var consumers = new ArrayList<Consumer<byte[]>>();
                for (var name : List.of("a", "b", "c")) consumers.add(builder.clone().consumerName(name).subscribe());
                keyShared.put(topic, consumers);
            }
            default -> super.administer(topic, command);
        }
    }

    private ConsumerBuilder<byte[]> consumer(String topic) {
        return pulsar.newConsumer().topic(topic).subscriptionName("independent").subscriptionInitialPosition(SubscriptionInitialPosition.Earliest);
    }

    void send(String topic, String format, List<Message> messages) throws Exception {
        var schema = format.equals("schema") ? Schema.AUTO_PRODUCE_BYTES() : Schema.BYTES;
        var builder = pulsar.newProducer(schema).topic(topic).blockIfQueueFull(true);
        switch (format) {
            case "", "schema" -> builder.batchingMaxMessages(100).batchingMaxPublishDelay(1, TimeUnit.SECONDS);
            case "single" -> builder.enableBatching(false);
            case "chunked" -> builder.enableBatching(false).enableChunking(true).chunkMaxMessageSize(1000);
            default -> builder.compressionType(CompressionType.valueOf(format)).compressionMinMsgBodySize(0);
        }
        try (var producer = builder.create()) {
            var receipts = new ArrayList<CompletableFuture<MessageId>>();
            for (var message : messages) {
                var sent = producer.newMessage().value(message.body()).property("amount", "7");
                receipts.add((message.key() == null ? sent : sent.key(text(message.key()))).sendAsync());
            }
            producer.flush();
            for (var receipt : receipts) receipt.get();
        }
    }

    List<Message> receive(String topic) throws Exception {
        var messages = new ArrayList<Message>();
        for (var consumer : keyShared.containsKey(topic) ? keyShared.remove(topic) : List.of(consumer(topic).subscribe())) {
            for (org.apache.pulsar.client.api.Message<byte[]> message; (message = consumer.receive(IDLE_MILLIS, TimeUnit.MILLISECONDS)) != null; ) {
                var properties = new TreeMap<>(message.getProperties());
                properties.put("time", "" + message.getEventTime());
                properties.put("topic", message.getTopicName());
                properties.put("consumer", consumer.getConsumerName());
                messages.add(new Message(message.hasKey() ? message.getKeyBytes() : null, message.getData(), properties));
                consumer.acknowledge(message);
            }
            consumer.close();
        }
        return messages;
    }
}

import java.util.*;
import java.util.concurrent.*;
import org.apache.pulsar.client.admin.PulsarAdmin;
import org.apache.pulsar.client.api.*;

/** Pulsar's Java client. The formats are `single`, `chunked`, a compression type, and batches without compression. */
public class PulsarClient extends Client {
    private final PulsarAdmin admin;
    private final org.apache.pulsar.client.api.PulsarClient pulsar;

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

    void send(String topic, String format, List<Message> messages) throws Exception {
        var builder = pulsar.newProducer().topic(topic).blockIfQueueFull(true);
        switch (format) {
            case "" -> builder.batchingMaxMessages(100).batchingMaxPublishDelay(1, TimeUnit.SECONDS);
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
        var builder = pulsar.newConsumer().topic(topic).subscriptionName("independent");
        try (var consumer = builder.subscriptionInitialPosition(SubscriptionInitialPosition.Earliest).subscribe()) {
            for (org.apache.pulsar.client.api.Message<byte[]> message; (message = consumer.receive(IDLE_MILLIS, TimeUnit.MILLISECONDS)) != null; ) {
                var properties = new TreeMap<>(message.getProperties());
                properties.put("time", "" + message.getEventTime());
                properties.put("topic", message.getTopicName());
                messages.add(new Message(message.hasKey() ? message.getKeyBytes() : null, message.getData(), properties));
                consumer.acknowledge(message);
            }
        }
        return messages;
    }
}

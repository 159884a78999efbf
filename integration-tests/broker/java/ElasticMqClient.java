import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import software.amazon.awssdk.auth.credentials.*;
import software.amazon.awssdk.awscore.retry.AwsRetryStrategy;
import software.amazon.awssdk.http.urlconnection.UrlConnectionHttpClient;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.sqs.SqsClient;
import software.amazon.awssdk.services.sqs.model.*;

/** The AWS SDK, with dummy credentials. A name that ends in `.fifo` is that of a FIFO queue. */
public class ElasticMqClient extends Client {
    /** As many as the JDK keeps connections for. */
    private static final int THREADS = 5;

    private final ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    private final SqsClient sqs;
    private final String account;

    ElasticMqClient(int port) {
        account = "http://127.0.0.1:" + port + "/000000000000/";
        sqs = SqsClient.builder()
            .endpointOverride(URI.create("http://127.0.0.1:" + port))
            .region(Region.of("elasticmq"))
            .credentialsProvider(StaticCredentialsProvider.create(AwsBasicCredentials.create("dummy", "dummy")))
            // A repeated request would publish its messages again, with new IDs.
            .overrideConfiguration(settings -> settings.retryStrategy(AwsRetryStrategy.doNotRetry()))
            .httpClient(UrlConnectionHttpClient.builder()
                .socketTimeout(Duration.ofMinutes(2))
                .proxyConfiguration(proxy -> proxy.useEnvironmentVariablesValues(false).useSystemPropertyValues(false))
                .build())
            .build();
    }

    void create(String queue, int partitions) {
        var attributes = queue.endsWith(".fifo") ? Map.of("FifoQueue", "true") : Map.<String, String>of();
        sqs.createQueue(request -> request.queueName(queue).attributesWithStrings(attributes));
    }

    void send(String queue, String format, List<Message> messages) {
        var amount = MessageAttributeValue.builder().dataType("Number").stringValue("7").build();
        for (int start = 0; start < messages.size(); start += 10) {
            var entries = new ArrayList<SendMessageBatchRequestEntry>();
            for (var message : messages.subList(start, Math.min(start + 10, messages.size()))) {
                var entry = SendMessageBatchRequestEntry.builder().id("" + entries.size()).messageBody(text(message.body()));
                if (queue.endsWith(".fifo")) {
                    entry.messageGroupId(text(message.key())).messageDeduplicationId(UUID.randomUUID().toString());
                }
                entries.add(entry.messageAttributes(Map.of("amount", amount)).build());
            }
            var failed = sqs.sendMessageBatch(request -> request.queueUrl(account + queue).entries(entries)).failed();
            if (!failed.isEmpty()) throw new IllegalStateException(failed.toString());
        }
    }

    /** A FIFO group keeps its order, because its next messages arrive only after the deletion of the previous ones. */
    List<Message> receive(String queue) throws Exception {
        var messages = Collections.synchronizedList(new ArrayList<Message>());
        Callable<Object> drain = Executors.callable(() -> drain(queue, messages));
        for (var result : threads.invokeAll(Collections.nCopies(THREADS, drain))) result.get();
        return messages;
    }

    private void drain(String queue, List<Message> messages) {
        while (true) {
            var received = sqs.receiveMessage(request -> request.queueUrl(account + queue).maxNumberOfMessages(10)
                .waitTimeSeconds(IDLE_MILLIS / 1000).messageAttributeNames("All")
                .messageSystemAttributeNames(MessageSystemAttributeName.ALL)).messages();
            if (received.isEmpty()) return;
            var entries = new ArrayList<DeleteMessageBatchRequestEntry>();
            for (var message : received) {
                var properties = new TreeMap<String, String>();
                message.messageAttributes().forEach((name, value) -> properties.put(name,
                    value.stringValue() != null ? value.stringValue() : Arrays.toString(value.binaryValue().asByteArray())));
                var group = message.attributes().get(MessageSystemAttributeName.MESSAGE_GROUP_ID);
                messages.add(new Message(bytes(group), bytes(message.body()), properties));
                entries.add(DeleteMessageBatchRequestEntry.builder().id("" + entries.size()).receiptHandle(message.receiptHandle()).build());
            }
            sqs.deleteMessageBatch(request -> request.queueUrl(account + queue).entries(entries));
        }
    }
}

import java.nio.file.*;
import java.security.cert.X509Certificate;
import org.apache.activemq.broker.*;
import org.apache.activemq.broker.region.Subscription;
import org.apache.activemq.broker.region.policy.*;
import org.apache.activemq.command.*;
import org.apache.activemq.security.*;
import org.apache.activemq.store.kahadb.KahaDBPersistenceAdapter;

/** Starts ActiveMQ Classic, whose own launcher does not resolve from Maven Central. The arguments are four ports. */
public class ActiveMqServer {
    public static void main(String[] ports) throws Exception {
        var broker = new BrokerService();
        broker.setUseJmx(false);
        broker.setDataDirectory("data");
        // Tests kill the process, but not the machine.
        ((KahaDBPersistenceAdapter) broker.getPersistenceAdapter()).setJournalDiskSyncStrategy("never");
        broker.setPlugins(new BrokerPlugin[] {Permissions::new});
        // The queue `bounded` refuses messages when it is full. The default cursor would move them to disk instead.
        var bounded = new PolicyEntry();
        bounded.setMemoryLimit(200_000);
        bounded.setPendingQueuePolicy(new VMPendingQueueMessageStoragePolicy());
        broker.setDestinationPolicy(new PolicyMap());
        broker.getDestinationPolicy().put(new ActiveMQQueue("bounded"), bounded);
        broker.getSystemUsage().setSendFailIfNoSpace(true);
        broker.setSslContext(new SslContext(Keys.load(), null, null));
        var limit = "?wireFormat.maxFrameSize=4194304";
        broker.addConnector("tcp://127.0.0.1:" + ports[2]);
        broker.addConnector("amqp+ssl://127.0.0.1:" + ports[1] + limit);
        // By default, OpenWire consumers get an AMQP message in its encoded form.
        broker.addConnector("amqp://127.0.0.1:" + ports[0] + limit + "&transport.transformer=jms");
        broker.addConnector("amqp://127.0.0.1:" + ports[3] + limit);
        broker.start();
        Files.writeString(Path.of("ready"), "");
        broker.waitUntilStopped();
    }

    /** Knows one user, and denies access to the queue `forbidden`. The broker's own plugins need a further artifact. */
    static class Permissions extends AbstractAuthenticationBroker {
        Permissions(Broker next) {
            super(next);
        }

        public SecurityContext authenticate(String user, String password, X509Certificate[] certificates) {
            if (!"app".equals(user) || !"s3cret".equals(password)) throw new SecurityException("unknown user or password");
            return SecurityContext.BROKER_SECURITY_CONTEXT;
        }

        public void addConnection(ConnectionContext context, ConnectionInfo info) throws Exception {
            authenticate(info.getUserName(), info.getPassword(), null);
            super.addConnection(context, info);
        }

        public Subscription addConsumer(ConnectionContext context, ConsumerInfo info) throws Exception {
            check(info.getDestination());
            return super.addConsumer(context, info);
        }

        public void addProducer(ConnectionContext context, ProducerInfo info) throws Exception {
            check(info.getDestination());
            super.addProducer(context, info);
        }

        private static void check(ActiveMQDestination queue) {
            if (queue != null && queue.getPhysicalName().equals("forbidden")) throw new SecurityException("forbidden");
        }
    }
}

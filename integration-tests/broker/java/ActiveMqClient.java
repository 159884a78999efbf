import jakarta.jms.*;
import java.util.*;
import org.apache.activemq.ActiveMQConnectionFactory;

/** JMS over OpenWire, so the broker converts each message to or from AMQP. The formats are `bytes`, `map` and text. */
public class ActiveMqClient extends Client {
    private final ActiveMQConnectionFactory factory;

    ActiveMqClient(int port) {
        factory = new ActiveMQConnectionFactory("app", "s3cret", "tcp://127.0.0.1:" + port);
    }

    /** The broker creates a queue on first use. */
    void create(String queue, int partitions) {}

    void send(String queue, String format, List<Message> messages) throws Exception {
        try (var connection = factory.createConnection()) {
            var session = connection.createSession(Session.SESSION_TRANSACTED);
            var producer = session.createProducer(session.createQueue(queue));
            int count = 0;
            for (var message : messages) {
                var sent = convert(session, format, message.body());
                sent.setIntProperty("amount", 7);
                if (message.key() != null) sent.setStringProperty("JMSXGroupID", text(message.key()));
                producer.send(sent);
                if (++count % 1000 == 0) session.commit();
            }
            session.commit();
        }
    }

    private static jakarta.jms.Message convert(Session session, String format, byte[] body) throws JMSException {
        if (body == null) return session.createMessage();
        if (format.equals("bytes")) {
            var message = session.createBytesMessage();
            message.writeBytes(body);
            return message;
        }
        if (format.equals("map")) {
            var message = session.createMapMessage();
            message.setBytes("body", body);
            message.setJMSCorrelationID("c-1");
            message.setJMSType("payment");
            message.setJMSReplyTo(session.createQueue("replies"));
            return message;
        }
        return session.createTextMessage(text(body));
    }

    List<Message> receive(String queue) throws Exception {
        var messages = new ArrayList<Message>();
        try (var connection = factory.createConnection()) {
            connection.start();
            var session = connection.createSession(Session.AUTO_ACKNOWLEDGE);
            var consumer = session.createConsumer(session.createQueue(queue));
            for (jakarta.jms.Message message; (message = consumer.receive(IDLE_MILLIS)) != null; ) {
                var properties = new TreeMap<String, String>();
                for (var names = message.getPropertyNames(); names.hasMoreElements(); ) {
                    var name = (String) names.nextElement();
                    properties.put(name, String.valueOf(message.getObjectProperty(name)));
                }
                properties.put("id", message.getJMSMessageID());
                properties.put("time", "" + message.getJMSTimestamp());
                properties.put("format", message instanceof TextMessage ? "text" : "bytes");
                properties.put("persistent", "" + (message.getJMSDeliveryMode() == DeliveryMode.PERSISTENT));
                byte[] body = null;
                if (message instanceof TextMessage text) body = bytes(text.getText());
                if (message instanceof BytesMessage data) data.readBytes(body = new byte[(int) data.getBodyLength()]);
                messages.add(new Message(bytes(message.getStringProperty("JMSXGroupID")), body, properties));
            }
        }
        return messages;
    }
}

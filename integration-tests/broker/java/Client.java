import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;

/** Runs the commands of queues/client.rs with a system's official client. Fields are separated by tabs, and bytes are Base64. */
public abstract class Client {
    /** A null key or body is absent. */
    record Message(byte[] key, byte[] body, Map<String, String> properties) {}

    /** How long `receive` waits for a further message. */
    static final int IDLE_MILLIS = 2000;

    abstract void create(String queue, int partitions) throws Exception;

    /** Gives each message the property `amount`, which is 7. */
    abstract void send(String queue, String format, List<Message> messages) throws Exception;

    /** Removes and returns all messages. */
    abstract List<Message> receive(String queue) throws Exception;

    void administer(String queue, String command) throws Exception {
        throw new IllegalArgumentException(command);
    }

    public static void main(String[] args) throws Exception {
        var out = new PrintStream(new BufferedOutputStream(System.out));
        System.setOut(new PrintStream(OutputStream.nullOutputStream()));
        var in = new BufferedReader(new InputStreamReader(System.in));
        var client = (Client) Class.forName(args[0]).getDeclaredConstructor(int.class).newInstance(Integer.parseInt(args[1]));
        try {
            for (String line; (line = in.readLine()) != null; out.println("ok"), out.flush()) {
                var fields = line.split("\t", -1);
                switch (fields[0]) {
                    case "create" -> client.create(fields[1], Integer.parseInt(fields[2]));
                    case "send" -> client.send(fields[1], fields[2], read(in, Integer.parseInt(fields[3])));
                    case "receive" -> client.receive(fields[1]).forEach(message -> out.println(format(message)));
                    case "administer" -> client.administer(fields[1], fields[2]);
                    default -> throw new IllegalArgumentException(line);
                }
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private static List<Message> read(BufferedReader in, int count) throws IOException {
        var messages = new ArrayList<Message>();
        while (messages.size() < count) {
            var fields = in.readLine().split("\t", -1);
            messages.add(new Message(decode(fields[0]), decode(fields[1]), Map.of()));
        }
        return messages;
    }

    private static String format(Message message) {
        var line = new StringBuilder(encode(message.key()) + "\t" + encode(message.body()));
        message.properties().forEach((name, value) -> line.append("\t" + name + "\t" + encode(bytes(value))));
        return line.toString();
    }

    private static byte[] decode(String field) {
        return field.equals("-") ? null : Base64.getDecoder().decode(field);
    }

    private static String encode(byte[] bytes) {
        return bytes == null ? "-" : Base64.getEncoder().encodeToString(bytes);
    }

    static byte[] bytes(String text) {
        return text == null ? null : text.getBytes(StandardCharsets.UTF_8);
    }

    static String text(byte[] bytes) {
        return bytes == null ? null : new String(bytes, StandardCharsets.UTF_8);
    }
}

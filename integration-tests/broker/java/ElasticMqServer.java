import java.net.*;
import java.nio.file.*;
import java.sql.*;
import java.util.Map;
import java.util.concurrent.*;
import javax.net.ssl.SSLContext;

/**
 * Starts ElasticMQ on the third port, and relays the first and, with TLS, the second to it. The relay adds what SQS has: a queue
 * never goes missing during a restart, and a response follows only what is on disk. H2's own flush of every commit is so slow
 * that requests time out.
 */
public class ElasticMqServer {
    private static final String DATABASE = "jdbc:h2:./data";
    private static final InetAddress LOOPBACK = new InetSocketAddress("127.0.0.1", 0).getAddress();
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();

    public static void main(String[] ports) throws Exception {
        var isRestart = Files.exists(Path.of("data.mv.db"));
        var database = DriverManager.getConnection(DATABASE, "", "").createStatement();
        // By default it listens on all interfaces, and keeps messages only in memory.
        System.getProperties().putAll(Map.of(
            "rest-sqs.bind-hostname", "127.0.0.1", "rest-sqs.bind-port", ports[2],
            "node-address.host", "127.0.0.1", "node-address.port", ports[0],
            "messages-storage.enabled", "true", "messages-storage.uri", DATABASE,
            "pekko.loglevel", "INFO", "pekko.http.server.parsing.illegal-header-warnings", "off"));
        // This class is compiled with the client's libraries.
        Class.forName("org.elasticmq.server.Main").getMethod("main", String[].class).invoke(null, (Object) new String[0]);
        int target = Integer.parseInt(ports[2]);
        while (isRestart && !hasQueue(target)) Thread.sleep(50);
        var tls = SSLContext.getInstance("TLS");
        tls.init(Keys.load(), null, null);
        relay(tls.getServerSocketFactory().createServerSocket(Integer.parseInt(ports[1]), 200, LOOPBACK), target, database);
        relay(new ServerSocket(Integer.parseInt(ports[0]), 200, LOOPBACK), target, database);
        Files.writeString(Path.of("ready"), "");
    }

    private static boolean hasQueue(int port) throws Exception {
        var request = URI.create("http://127.0.0.1:" + port + "/?Action=ListQueues").toURL().openConnection(Proxy.NO_PROXY);
        try (var response = request.getInputStream()) {
            return new String(response.readAllBytes()).contains("<QueueUrl>");
        }
    }

    private static void relay(ServerSocket listener, int target, Statement database) {
        THREADS.submit(() -> {
            while (true) {
                Socket client = listener.accept(), server = new Socket(LOOPBACK, target);
                THREADS.submit(() -> copy(client, server, () -> null));
                THREADS.submit(() -> copy(server, client, () -> database.execute("CHECKPOINT")));
            }
        });
    }

    private static Void copy(Socket from, Socket to, Callable<?> beforeWrite) throws Exception {
        try (from; to) {
            to.setTcpNoDelay(true);
            var buffer = new byte[1 << 16];
            for (int count; (count = from.getInputStream().read(buffer)) > 0; ) {
                beforeWrite.call();
                to.getOutputStream().write(buffer, 0, count);
            }
        }
        return null;
    }
}

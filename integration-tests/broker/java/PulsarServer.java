import java.nio.file.*;
import org.apache.pulsar.PulsarStandaloneStarter;

/** Starts Pulsar standalone, whose port opens before its namespace exists. */
public class PulsarServer {
    public static void main(String[] ports) throws Exception {
        new PulsarStandaloneStarter(new String[] {
            "--config", "standalone.conf", "--no-functions-worker", "--no-stream-storage",
            "--metadata-dir", "metadata", "--bookkeeper-dir", "bookkeeper",
        }).start();
        Files.writeString(Path.of("ready"), "");
    }
}

package compare;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.List;

/** Runs one job at a time. The commands are specified in {@code bench/src/bin/compare/engine.rs}. */
interface Engine {
    record Job(String id, String topology, String bootstrap, List<String> inputs, String output, String stateDir,
               String compression, int threads, long commitMs, boolean commitWhenIdle, long stateBytes, long cacheBytes,
               long leadIn, boolean exactlyOnce, String client, boolean bare, boolean exact, boolean hasDefaults) { }

    void start(Job job) throws Exception;

    default long restoredRecords() {
        return 0;
    }

    void resume();

    /** Returns a note for the report. */
    String finish() throws Exception;

    void stop() throws Exception;

    default void serve() throws IOException {
        var commands = new BufferedReader(new InputStreamReader(System.in));
        var mapper = new ObjectMapper();
        System.out.println("ok");
        for (String command; (command = commands.readLine()) != null; ) {
            try {
                String note = "";
                switch (command) {
                    case "resume" -> resume();
                    case "finish" -> note = finish();
                    case "stop" -> stop();
                    default -> {
                        start(mapper.readValue(command, Job.class));
                        note += restoredRecords();
                    }
                }
                System.out.println("ok " + note);
            } catch (Exception e) {
                e.printStackTrace();
                System.out.println("error " + e.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }
}

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;

/** Prints each task offset and end offset that the members of a streams group have reported. */
public class TaskOffsets {
    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            for (var member : admin.describeStreamsGroups(List.of(args[1])).all().get().get(args[1]).members()) {
                member.taskOffsets().forEach(task -> System.out.println("offset " + task.offset()));
                member.taskEndOffsets().forEach(task -> System.out.println("end " + task.offset()));
            }
        }
    }
}

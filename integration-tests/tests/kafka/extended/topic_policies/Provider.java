import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.server.policy.AlterConfigPolicy;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Imitates a managed service: its topic policy in the broker, and its administrator as a program. */
public class Provider implements CreateTopicPolicy, AlterConfigPolicy {
    /** The controller also asks the AlterConfigPolicy about a new topic, before the CreateTopicPolicy. */
    private static final Set<String> CREATED = ConcurrentHashMap.newKeySet();
    private Map<String, ?> rules;

    @Override
    public void configure(Map<String, ?> brokerProperties) {
        rules = brokerProperties;
    }

    @Override
    public void validate(CreateTopicPolicy.RequestMetadata request) {
        if (!request.topic().startsWith("__")) {
            request.configs().forEach(this::check);
            CREATED.add(request.topic());
        }
    }

    @Override
    public void validate(AlterConfigPolicy.RequestMetadata request) {
        if (request.resource().type() == ConfigResource.Type.TOPIC && CREATED.contains(request.resource().name())) {
            request.configs().forEach(this::check);
            require(request.configs().keySet().stream().noneMatch(name -> name.matches(rule("fixed", ""))));
        }
    }

    private void check(String name, String value) {
        require(name.matches(rule("allowed", ".*")));
        if (value != null && value.matches("[0-9]+")) {
            require(Long.parseLong(value) >= Long.parseLong(rule("min." + name, value)));
            require(Long.parseLong(value) <= Long.parseLong(rule("max." + name, value)));
        }
    }

    private String rule(String name, String otherwise) {
        Object rule = rules.get("policy." + name);
        return rule == null ? otherwise : rule.toString();
    }

    private static void require(boolean isAllowed) {
        if (!isAllowed) {
            throw new PolicyViolationException("the service does not allow these settings");
        }
    }

    @Override
    public void close() {}

    /** Gives the user `tenant` quotas, and an ACL for each line `RESOURCE_TYPE NAME PATTERN_TYPE OPERATION` of the input. */
    public static void main(String[] arguments) throws Exception {
        var acls = new ArrayList<AclBinding>();
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" ")).forEach(acl -> acls.add(new AclBinding(
            new ResourcePattern(ResourceType.valueOf(acl[0]), acl[1], PatternType.valueOf(acl[2])),
            new AccessControlEntry("User:tenant", "*", AclOperation.valueOf(acl[3]), AclPermissionType.ALLOW))));
        var quotas = new ClientQuotaAlteration(new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, "tenant")), List.of(
            new ClientQuotaAlteration.Op("consumer_byte_rate", 1048576.0),
            new ClientQuotaAlteration.Op("producer_byte_rate", 1048576.0),
            new ClientQuotaAlteration.Op("controller_mutation_rate", 5.0)));
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[0]))) {
            admin.createAcls(acls).all().get();
            admin.alterClientQuotas(List.of(quotas)).all().get();
        }
    }
}

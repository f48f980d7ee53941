import java.net.InetAddress;
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.network.*;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.metadata.authorizer.*;
import org.apache.kafka.server.authorizer.*;

/** Prints 2,000 random ACL sets, each with what Apache Kafka's authorizer decides. */
public class Decisions {
    static final Random RANDOM = new Random(1);

    static String pick(String words) {
        String[] all = words.split(" ");
        return all[RANDOM.nextInt(all.length)];
    }

    static String name() { return pick("a ab abc abd b ba é éa ê * a*"); }

    static ResourceType type() { return ResourceType.valueOf(pick("TOPIC TOPIC TOPIC GROUP")); }

    static AclOperation operation(String more) {
        return AclOperation.valueOf(pick("READ WRITE WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS" + more));
    }

    public static void main(String[] arguments) throws Exception {
        StringBuilder out = new StringBuilder();
        for (int set = 0; set < 2000; set++) {
            boolean isOpen = RANDOM.nextBoolean();
            StandardAuthorizer authorizer = new StandardAuthorizer();
            authorizer.configure(Map.of("allow.everyone.if.no.acl.found", "" + isOpen));
            authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
            authorizer.completeInitialLoad();
            out.append("set " + isOpen + "\n");
            Set<StandardAcl> acls = new HashSet<>();
            for (int left = RANDOM.nextInt(30); left > 0; left--) {
                StandardAcl acl = new StandardAcl(type(), name(), PatternType.valueOf(pick("LITERAL PREFIXED")), pick("User:a User:b User:* Group:a"),
                    pick("* * 127.0.0.1 0:0:0:0:0:0:0:1 ::1"), operation(" ALL ALL"), AclPermissionType.valueOf(pick("ALLOW ALLOW DENY")));
                if (!acls.add(acl)) continue;
                authorizer.addAcl(Uuid.randomUuid(), acl);
                out.append(String.join(" ", "acl", acl.resourceType().name(), acl.resourceName(), acl.patternType().name(), acl.principal(), acl.host(),
                    acl.operation().name(), acl.permissionType() + "\n"));
            }
            for (int query = 0; query < 30; query++) {
                String user = pick("a b c"), host = pick("127.0.0.1 ::1"), name = name();
                var context = new RequestContext(new RequestHeader(ApiKeys.METADATA, (short) 1, "", 0), "", InetAddress.getByName(host),
                    new KafkaPrincipal("User", user), new ListenerName("L"), SecurityProtocol.SSL, ClientInformation.EMPTY, false);
                var action = new Action(operation(""), new ResourcePattern(type(), name, PatternType.LITERAL), 1, false, false);
                out.append(String.join(" ", "query", user, host, action.operation().name(), action.resourcePattern().resourceType().name(), name,
                    authorizer.authorize(context, List.of(action)).get(0).name(),
                    authorizer.authorizeByResourceType(context, AclOperation.WRITE, ResourceType.TOPIC) + "\n"));
            }
        }
        System.out.write(out.toString().getBytes("UTF-8"));
        System.out.flush();
    }
}

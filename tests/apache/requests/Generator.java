import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.nio.ByteBuffer;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.types.BoundField;
import org.apache.kafka.common.protocol.types.Field;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.protocol.types.Struct;
import org.apache.kafka.common.protocol.types.TaggedFields;
import org.apache.kafka.common.protocol.types.Type;

/**
 * Fills a request by its schema, from a seed: with values that mean something, and in odd requests with some that do not. Two servers
 * get the same request, but for what each calls in its own way.
 */
final class Generator {
    private static final String LONG = "x".repeat(260);
    private static final Object[] NAMES = {"alpha", "alpha", "beta", "missing", "new-1", "new-2", "new-3"};
    private static final Object[] GROUPS = {"g1", "g1", "unknown"};
    private static final Object[] CONFIGS = {"cleanup.policy", "retention.ms", "max.message.bytes", "min.insync.replicas", "segment.bytes", "nonsense"};

    /** What a field may hold, by its name. Whatever would wait or take the broker away is not among it. */
    private static final Map<String, Object[]> VALUES = Map.ofEntries(
        pool("name", NAMES), pool("topic", NAMES), pool("topic_name", NAMES), pool("topic_names", NAMES), pool("topics", NAMES),
        pool("group_id", GROUPS), pool("groups", GROUPS), pool("groups_names", GROUPS), pool("group_ids", GROUPS),
        pool("key", "g1", "t1", ""), pool("coordinator_keys", "g1", "t1", ""), pool("key_type", 0, 1, 2, 7),
        pool("transactional_id", "t1", "t2", null), pool("transactional_ids", "t1", "t2"),
        pool("resource_name", "alpha", "beta", "1", "", "missing", "g1"), pool("resource_type", 2, 2, 4, 8, 16, 32, 0, 5),
        pool("resource_types", 2, 4, 8, 16, 32, 5), pool("config_name", CONFIGS), pool("configuration_keys", CONFIGS), pool("config_operation", 0, 1, 2, 3, 9),
        pool("value", "delete", "compact", "5000", "1", "-1", "x", null), pool("num_partitions", 1, 3, -1, 0), pool("replication_factor", 1, -1, 3, 0),
        pool("count", 4, 5, 1, 0), pool("partition_index", 0, 0, 1, 9, -1), pool("partition", 0, 1, 9), pool("partitions", 0, 1, 9),
        pool("partition_indexes", 0, 1, 9), pool("partition_id", 0, 1, 9), pool("broker_ids", 1, 1, 7), pool("replicas", 1, 1, 7),
        pool("broker_id", 7, -1), pool("timeout_ms", 10_000), pool("transaction_timeout_ms", 60_000, 0, Integer.MAX_VALUE), pool("timestamp", -1L, -2L, -3L, 1003L, 9000L, -9L),
        pool("offset", 0L, 3L, 10L, 99L, -1L), pool("committed_offset", 0L, 7L, -1L), pool("committed_leader_epoch", -1, 0), pool("committed_metadata", "", "m", null),
        pool("current_leader_epoch", -1, 0, 5), pool("leader_epoch", 0, -1, 3), pool("replica_id", -1, -1, -2), pool("isolation_level", 0, 1),
        pool("member_id", "", "", "somebody"), pool("generation_id", -1, -1, 3), pool("generation_id_or_member_epoch", -1, -1, 3), pool("member_epoch", -1, 3), pool("retention_time_ms", -1L),
        pool("feature", "metadata.version", "transaction.version", "group.version", "nonsense"), pool("max_version_level", 0, 1, 2, 30, 99),
        pool("upgrade_type", 1, 2, 3, 0), pool("voter_id", 9), pool("endpoint_type", 1, 1, 2, 0), pool("election_type", 0, 1, 7),
        pool("states_filter", "Empty", "Stable", "Nonsense"), pool("types_filter", "classic", "consumer", "nonsense"), pool("state_filters", "Ongoing", "Empty", "Nonsense"),
        pool("producer_id", -1L, 77L), pool("producer_epoch", -1, 0), pool("producer_id_filters", 77L), pool("duration_filter", -1L, 5L), pool("transactional_id_pattern", null, "t.*", "["),
        pool("response_partition_limit", 2000, 2000, 1, 0), pool("group_instance_id", null, "i"), pool("cluster_id", null, "another"), pool("coordinator_epoch", 0, 1),
        pool("client_software_name", "some-client", "-bad-"), pool("client_software_version", "1.0", " "), pool("transaction_version", 0, 1, 2), pool("members", "nobody"));

    private final Random random;
    private final Server server;
    private final boolean odd;

    Generator(long seed, Server server) {
        this.random = new Random(seed);
        this.server = server;
        this.odd = random.nextBoolean();
    }

    private static Map.Entry<String, Object[]> pool(String name, Object... values) {
        return Map.entry(name, values);
    }

    ByteBuffer request(Schema schema) {
        Struct filled = fill(schema, "");
        ByteBuffer body = ByteBuffer.allocate(schema.sizeOf(filled));
        schema.write(body, filled);
        return body.flip();
    }

    /** As `request` makes it, for a reader. */
    String describe(ApiKeys api, short version) {
        return fill(api.messageType.requestSchemas()[version], "").toString();
    }

    private Struct fill(Schema schema, String path) {
        Struct struct = new Struct(schema);
        for (BoundField field : schema.fields()) struct.set(field, value(field.def.name, field.def.type, path));
        return struct;
    }

    private Object value(String name, Type type, String path) {
        if (type instanceof TaggedFields tagged) {
            var set = new TreeMap<Integer, Object>();
            for (var entry : tagged.fields().entrySet()) {
                Field field = entry.getValue();
                if (random.nextInt(3) == 0) set.put(entry.getKey(), value(field.name, field.type, path));
            }
            return set;
        }
        if (type.isNullable() && random.nextInt(odd ? 4 : 8) == 0 || name.equals("cursor")) return null;
        if (type instanceof Schema schema) return fill(schema, path + "/" + name);
        if (type.isArray()) {
            int count = random.nextInt(odd ? 4 : 3) + (odd ? 0 : 1);
            List<Object> items = new ArrayList<>();
            var seen = new HashSet<String>();
            for (int i = 0; i < count; i++) {
                Object item = value(name, type.arrayElementType().orElseThrow(), path);
                // Nobody says a thing twice, and brokers do with it what comes.
                Object key = item instanceof Struct struct ? struct.get(struct.schema().fields()[0]) : item;
                if (seen.add(key instanceof Object[] array ? Arrays.toString(array) : String.valueOf(key))) items.add(item);
            }
            return items.toArray();
        }
        return leaf(name, type, path);
    }

    private Object leaf(String name, Type type, String path) {
        String kind = type.toString();
        boolean strange = odd && !name.endsWith("timeout_ms") && !name.equals("broker_id") && random.nextInt(5) == 0;
        Object[] known = VALUES.get(path.endsWith("/configs") && name.equals("name") ? "config_name" : name);
        Object picked = known == null ? null : known[random.nextInt(known.length)];
        int choice = random.nextInt(4);
        if (kind.contains("STRING")) {
            if (name.equals("path") || name.equals("log_dir")) return choice == 0 ? "/nowhere" : server.logDir;
            String text = strange ? new String[] {"", "bad name!", LONG, "."}[choice] : known == null || picked instanceof Number ? "word" : (String) picked;
            return text == null && !type.isNullable() ? "" : text;
        }
        if (kind.equals("UUID")) return choice == 0 ? Uuid.ZERO_UUID : choice == 1 ? Uuid.ONE_UUID : server.topicId(choice == 2 ? "alpha" : "beta");
        if (kind.equals("BOOLEAN")) return choice < 2;
        if (kind.contains("BYTES")) return ByteBuffer.allocate(choice);
        long number = strange ? new long[] {-2, Short.MAX_VALUE, -1, 0}[choice] : picked instanceof Number given ? given.longValue() : choice - 1;
        return switch (kind) {
            case "INT8" -> (byte) number;
            case "INT16" -> (short) number;
            case "UINT16" -> (int) (number & 0xffff);
            case "INT32" -> (int) number;
            case "UNSIGNED_INT32" -> number & 0xffffffffL;
            case "INT64" -> number;
            case "FLOAT64" -> (double) number;
            default -> throw new IllegalStateException("a field of type " + kind);
        };
    }
}

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.ApiVersionsResponse;
import org.apache.kafka.network.RequestConvertToJson;

/**
 * The same requests to Apache Kafka and to Ottla, in the same state: is the answer the same?
 *
 * <p>{@code Requests APACHE_PORT APACHE_DIR OTTLA_PORT OTTLA_DIR EXPLAINED ROUNDS [API]}. Every version of every api that Ottla advertises
 * is asked, ROUNDS times, but for those that wait for others. What differs and is not explained in the file EXPLAINED is printed.
 */
final class Requests {
    /** Members that wait for each other, and what carries records. */
    private static final Set<ApiKeys> WITHOUT = EnumSet.of(ApiKeys.PRODUCE, ApiKeys.FETCH, ApiKeys.JOIN_GROUP, ApiKeys.SYNC_GROUP,
        ApiKeys.HEARTBEAT, ApiKeys.LEAVE_GROUP, ApiKeys.CONSUMER_GROUP_HEARTBEAT);
    /** Chance, time, place. */
    private static final Pattern OWN = Pattern.compile("(?i)throttleTimeMs|clusterId|host|port|.*timestamp|.*TimeMs|producerId|logDir|totalBytes|usableBytes"
        + "|partitionSize|size|topicId|.*directoryId|finalizedFeaturesEpoch|logEndOffset|highWatermark|leaderEpoch|brokerEpoch");
    private static final Pattern EMPTY = Pattern.compile(".*[pP]artitions?|topics");
    private static final Pattern IDENTITY = Pattern.compile("name|.*Name|.*Id|.*Index|.*Type|apiKey");
    private static final Pattern MESSAGE = Pattern.compile("(?i)errorMessage|message");

    private record Explained(Pattern difference, String reason) {}

    public static void main(String[] arguments) throws Exception {
        List<Explained> explained = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(arguments[4]))) {
            if (line.isBlank() || line.startsWith("#")) continue;
            String[] parts = line.split(" {2,}", 2);
            explained.add(new Explained(Pattern.compile(parts[0]), parts[1]));
        }
        int rounds = Integer.parseInt(arguments[5]), sent = 0, alike = 0, wordings = 0, accounted = 0;
        var differences = new TreeMap<String, String>();
        try (Server apache = new Server(Integer.parseInt(arguments[0]), arguments[1]);
             Server ottla = new Server(Integer.parseInt(arguments[2]), arguments[3])) {
            for (int round = 0; round < rounds; round++) {
                for (var served : served(ottla)) {
                    ApiKeys api = ApiKeys.forId(served.apiKey());
                    if (WITHOUT.contains(api) || arguments.length > 6 && !api.name().equals(arguments[6])) continue;
                    for (short version = served.minVersion(); version <= served.maxVersion(); version++) {
                        long seed = ((round * 100L + api.id) * 100 + version) * 7919;
                        JsonNode[] answers = null;
                        // Both brokers hear of a change a moment after it was answered.
                        for (int attempt = 0; attempt < 4 && (answers == null || !answers[0].equals(answers[1])); attempt++) {
                            if (attempt > 0) Thread.sleep(60);
                            answers = new JsonNode[] {ask(apache, api, version, seed), ask(ottla, api, version, seed)};
                            if (changes(api)) break;
                        }
                        if (changes(api)) {
                            apache.learnTopics();
                            ottla.learnTopics();
                        }
                        sent++;
                        if (answers[0].equals(answers[1])) {
                            alike++;
                            continue;
                        }
                        String difference = api.name() + " " + difference("", answers[0], answers[1]);
                        if (difference.endsWith("(words)")) {
                            wordings++;
                            System.err.println("WORDS " + difference);
                        } else if (explained.stream().anyMatch(one -> one.difference.matcher(difference).find())) {
                            accounted++;
                        } else {
                            differences.putIfAbsent(difference, "v" + version + " " + new Generator(seed, ottla).describe(api, version));
                            System.err.println(api + " v" + version + "\n  " + answers[0] + "\n  " + answers[1]);
                        }
                    }
                }
            }
        }
        differences.forEach((difference, example) -> System.out.println("DIFFERENT " + difference + "\n    " + example));
        System.out.println(sent + " requests, " + alike + " equal answers, " + wordings + " in other words, " + accounted + " explained, "
            + differences.size() + " kinds of differences");
        System.exit(differences.isEmpty() ? 0 : 1);
    }

    private static boolean changes(ApiKeys api) {
        return switch (api) {
            case CREATE_TOPICS, DELETE_TOPICS, CREATE_PARTITIONS, ALTER_CONFIGS, INCREMENTAL_ALTER_CONFIGS, UPDATE_FEATURES, DELETE_RECORDS, DELETE_GROUPS,
                OFFSET_DELETE, OFFSET_COMMIT, ALTER_PARTITION_REASSIGNMENTS, METADATA, INIT_PRODUCER_ID, WRITE_TXN_MARKERS,
                CREATE_ACLS, DELETE_ACLS, ALTER_CLIENT_QUOTAS, ALTER_USER_SCRAM_CREDENTIALS -> true;
            default -> false;
        };
    }

    private static Iterable<org.apache.kafka.common.message.ApiVersionsResponseData.ApiVersion> served(Server server) throws Exception {
        short version = 0;
        ByteBuffer body = ByteBuffer.allocate(0);
        var response = (ApiVersionsResponse) AbstractResponse.parseResponse(ApiKeys.API_VERSIONS, new ByteBufferAccessor(server.ask(ApiKeys.API_VERSIONS, version, body)), version);
        return response.data().apiKeys();
    }

    private static JsonNode ask(Server server, ApiKeys api, short version, long seed) throws Exception {
        ByteBuffer request = new Generator(seed, server).request(api.messageType.requestSchemas()[version]);
        ByteBuffer answer = server.ask(api, version, request);
        if (answer == null) return TextNode.valueOf("no answer");
        AbstractResponse response = AbstractResponse.parseResponse(api, new ByteBufferAccessor(answer), version);
        return plain("", RequestConvertToJson.response(response, version));
    }

    /** Without what is each broker's own, and with lists in an order of their own. */
    private static JsonNode plain(String name, JsonNode node) {
        if (node instanceof ObjectNode object) {
            ObjectNode kept = JsonNodeFactory.instance.objectNode();
            object.properties().stream().sorted(java.util.Map.Entry.comparingByKey()).forEach(field -> {
                if (!OWN.matcher(field.getKey()).matches()) kept.set(field.getKey(), plain(field.getKey(), field.getValue()));
            });
            return kept;
        }
        if (node instanceof ArrayNode array) {
            List<JsonNode> items = new ArrayList<>();
            for (JsonNode item : array) {
                // A topic of which nothing was asked may be named in the answer, or not.
                boolean saysNothing = !item.has("errorCode") && item.properties().stream().anyMatch(field -> EMPTY.matcher(field.getKey()).matches() && field.getValue().isEmpty());
                if (!saysNothing) items.add(plain(name, item));
            }
            items.sort(Comparator.comparing(Requests::identity).thenComparing(JsonNode::toString));
            return JsonNodeFactory.instance.arrayNode().addAll(items);
        }
        return node;
    }

    private static String identity(JsonNode item) {
        return item.properties().stream().filter(field -> IDENTITY.matcher(field.getKey()).matches()).toList().toString();
    }

    /** The first place where two answers differ; one in the wording of a message alone ends in "(words)". */
    private static String difference(String path, JsonNode apache, JsonNode ottla) {
        if (apache instanceof ObjectNode one && ottla instanceof ObjectNode other) {
            String words = null;
            for (var field : one.properties()) {
                JsonNode there = other.path(field.getKey());
                if (field.getValue().equals(there)) continue;
                String found = difference(path + "/" + field.getKey(), field.getValue(), there);
                if (!found.endsWith("(words)")) return found;
                words = found;
            }
            return words == null ? path + ": fields " + one.properties().stream().map(java.util.Map.Entry::getKey).toList() : words;
        }
        if (apache instanceof ArrayNode one && ottla instanceof ArrayNode other && one.size() == other.size()) {
            String words = null;
            for (int i = 0; i < one.size(); i++) {
                if (one.get(i).equals(other.get(i))) continue;
                String found = difference(path, one.get(i), other.get(i));
                if (!found.endsWith("(words)")) return found;
                words = found;
            }
            return words;
        }
        String both = path + ": " + cut(apache) + " | " + cut(ottla);
        return MESSAGE.matcher(path.substring(path.lastIndexOf('/') + 1)).matches() ? both + " (words)" : both;
    }

    private static String cut(JsonNode node) {
        String text = node.toString();
        return text.length() > 200 ? text.substring(0, 200) + "…" : text;
    }
}

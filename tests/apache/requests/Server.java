import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TopicListing;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.serialization.StringSerializer;

/** One broker: what only it calls so, and bytes to and from it. */
final class Server implements AutoCloseable {
    static final String CLIENT = "requests";
    final String logDir;
    private final int port;
    private final Admin admin;
    private Map<String, Uuid> topicIds = new HashMap<>();
    private Socket socket;
    private int correlation;

    Server(int port, String logDir) throws Exception {
        this.port = port;
        this.logDir = logDir;
        this.admin = Admin.create(Map.of("bootstrap.servers", "127.0.0.1:" + port));
        begin();
    }

    /** What both have before the first request: two topics, ten records, a group that has read three of them. */
    private void begin() throws Exception {
        admin.createTopics(List.of(new NewTopic("alpha", Optional.of(3), Optional.empty()), new NewTopic("beta", Optional.of(1), Optional.empty()))).all().get();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", "127.0.0.1:" + port), new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < 10; i++) producer.send(new ProducerRecord<>("alpha", 0, 1000L + i, "k", "v" + i)).get();
        }
        admin.alterConsumerGroupOffsets("g1", Map.of(new TopicPartition("alpha", 0), new OffsetAndMetadata(3, Optional.of(0), "read"))).all().get();
        learnTopics();
    }

    void learnTopics() throws Exception {
        Map<String, Uuid> known = new HashMap<>();
        for (TopicListing topic : admin.listTopics().listings().get()) known.put(topic.name(), topic.topicId());
        topicIds = known;
    }

    Uuid topicId(String name) {
        return topicIds.getOrDefault(name, Uuid.ONE_UUID);
    }

    /** The answer's body, or null when the broker closes the connection or says nothing for long. */
    ByteBuffer ask(ApiKeys api, short version, ByteBuffer body) throws IOException {
        if (socket == null) {
            socket = new Socket("127.0.0.1", port);
            socket.setSoTimeout(8_000);
        }
        var header = new RequestHeader(api, version, CLIENT, ++correlation);
        ByteBuffer head = org.apache.kafka.common.requests.RequestUtils.serialize(header.data(), header.headerVersion(), new org.apache.kafka.common.message.ApiVersionsRequestData(), (short) 0);
        head.limit(header.size());
        try {
            var out = new DataOutputStream(socket.getOutputStream());
            byte[] frame = new byte[4 + head.remaining() + body.remaining()];
            ByteBuffer into = ByteBuffer.wrap(frame);
            into.putInt(frame.length - 4).put(head).put(body);
            out.write(frame);
            var in = new DataInputStream(socket.getInputStream());
            byte[] answer = new byte[in.readInt()];
            in.readFully(answer);
            ByteBuffer read = ByteBuffer.wrap(answer);
            org.apache.kafka.common.requests.ResponseHeader.parse(read, api.responseHeaderVersion(version));
            return read;
        } catch (EOFException | java.net.SocketException | java.net.SocketTimeoutException closed) {
            socket.close();
            socket = null;
            return null;
        }
    }

    @Override
    public void close() {
        admin.close();
    }
}

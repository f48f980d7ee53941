package ottla.host;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.runtime.WorkerSinkTaskContext;
import org.apache.kafka.connect.sink.ErrantRecordReporter;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.sink.SinkTaskContext;

/**
 * Runs a sink task on a thread of its own. What it asks of its context, from any thread, goes to the worker with the next result.
 *
 * <p>The put of a large batch is acknowledged when it starts, so that the next batch is fetched and parsed meanwhile. Each later call waits
 * for it first. Invariant: a flush returns no offset beyond a record that the task has not accepted.
 */
final class Sink implements Host.Handler {
    /** A smaller batch means that the task has caught up, so there is nothing to overlap. */
    private static final int OVERLAP_MIN = 100;

    private final SinkTask task;
    private final Map<String, String> config;
    private final Records reader = new Records();
    private final Set<TopicPartition> assignment = new HashSet<>();
    private final ExecutorService thread = Executors.newSingleThreadExecutor();
    private Map<String, Object> requests = new HashMap<>();
    /** Acknowledged records that the task has not accepted yet. Only its thread uses this field and the following. */
    private List<SinkRecord> held = new ArrayList<>();
    /** The retriable error of their last put, until it is reported. */
    private String retry;
    /** Any other error of their put. */
    private Throwable failure;
    /** Whether the last put was refused. The next one is then acknowledged only when it has succeeded. */
    private boolean isRetrying;
    private volatile ConsumerGroupMetadata group;
    private volatile Object committed;

    Sink(SinkTask task, Map<String, String> config) {
        this.task = task;
        this.config = config;
    }

    static TopicPartition partition(Map<String, Object> json) {
        return new TopicPartition((String) json.get("topic"), ((Number) json.get("partition")).intValue());
    }

    private static Map<String, Object> position(Object partition, Object offset) {
        return Json.of("topic", ((TopicPartition) partition).topic(), "partition", ((TopicPartition) partition).partition(), "offset", offset);
    }

    @Override
    public Object handle(String call, Map<String, Object> request) throws Exception {
        List<SinkRecord> records = new ArrayList<>();
        for (Object record : reader.read(request)) records.add((SinkRecord) record);
        try {
            return thread.submit(() -> run(call, request, records)).get();
        } catch (ExecutionException error) {
            throw error.getCause() instanceof Exception cause ? cause : error;
        }
    }

    private Object run(String call, Map<String, Object> request, List<SinkRecord> records) {
        List<TopicPartition> partitions = Json.objects(request.get("partitions")).stream().map(Sink::partition).toList();
        if (failure != null && !call.equals("close") && !call.equals("stop")) {
            throw new ConnectException("the earlier batch at " + origin(held.get(0)) + "@" + held.get(0).originalKafkaOffset() + " failed: " + failure, failure);
        }
        switch (call) {
            case "start_task" -> {
                task.initialize(new WorkerSinkTaskContext(Host.context(SinkTaskContext.class, this::onContext), Host.context(Consumer.class, this::onConsumer)));
                task.start(config);
            }
            case "open" -> {
                synchronized (this) {
                    assignment.addAll(partitions);
                }
                task.open(partitions);
            }
            case "group" -> group = new ConsumerGroupMetadata((String) request.get("id"), ((Number) request.get("generation")).intValue(),
                (String) request.get("member"), Optional.ofNullable((String) request.get("instance")));
            case "close" -> {
                committed = request.get("committed");
                if (failure == null) held.removeIf(record -> partitions.contains(origin(record)));
                task.close(partitions);
                synchronized (this) {
                    partitions.forEach(assignment::remove);
                }
            }
            case "put" -> put(records);
            case "flush" -> flush(request);
            case "stop" -> task.stop();
            default -> { }
        }
        synchronized (this) {
            Object result = requests;
            requests = new HashMap<>();
            return result;
        }
    }

    private static TopicPartition origin(SinkRecord record) {
        return new TopicPartition(record.originalTopic(), record.originalKafkaPartition());
    }

    private synchronized void set(String name, Object value) {
        requests.put(name, value);
    }

    private synchronized List<Map<String, Object>> list(String name) {
        return Json.objects(requests.computeIfAbsent(name, absent -> new ArrayList<>()));
    }

    private synchronized Object onContext(String method, Object[] arguments) {
        switch (method) {
            case "configs":
                return config;
            case "assignment":
                return new HashSet<>(assignment);
            case "errantRecordReporter":
                boolean isEnabled = !config.getOrDefault("errors.deadletterqueue.topic.name", "").isEmpty() || Boolean.parseBoolean(config.get("errors.log.enable"));
                return isEnabled ? (ErrantRecordReporter) this::reject : null;
            case "offset":
                Map<?, ?> offsets = arguments.length == 1 ? (Map<?, ?>) arguments[0] : Map.of(arguments[0], arguments[1]);
                offsets.forEach((partition, offset) -> list("seek").add(position(partition, offset)));
                return null;
            case "pause", "resume":
                for (TopicPartition partition : (TopicPartition[]) arguments[0]) {
                    list(method.equals("pause") ? "resume" : "pause").remove(position(partition, null));
                    list(method).add(position(partition, null));
                }
                return null;
            case "timeout":
                set("retry_ms", Math.max(0, (Long) arguments[0]));
                return null;
            case "requestCommit":
                set("commit", true);
                return null;
            default:
                return null;
        }
    }

    /** The part of the worker's consumer that a task needs in order to commit offsets in its own transactions. */
    private synchronized Object onConsumer(String method, Object[] arguments) {
        switch (method) {
            case "groupMetadata":
                return group;
            case "assignment":
                return new HashSet<>(assignment);
            case "committed":
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (Map<String, Object> one : Json.objects(committed)) offsets.put(partition(one), new OffsetAndMetadata((Long) one.get("offset")));
                return offsets;
            case "seek":
                return onContext("offset", new Object[] {arguments[0], arguments[1] instanceof OffsetAndMetadata to ? to.offset() : arguments[1]});
            default:
                throw new UnsupportedOperationException("a plugin cannot call " + method + " on the worker's consumer");
        }
    }

    /** The future is complete at once. The worker writes the dead letter before it commits the record's offset. */
    private synchronized CompletableFuture<Void> reject(SinkRecord record, Throwable error) {
        Map<String, Object> rejected = position(origin(record), record.originalKafkaOffset());
        rejected.put("message", String.valueOf(error));
        list("rejected").add(rejected);
        return CompletableFuture.completedFuture(null);
    }

    /** Returns the message of a retriable error, or null. The task gets a copy, because it may keep or change the list. */
    private String offer(List<SinkRecord> records) {
        try {
            task.put(new ArrayList<>(records));
            return null;
        } catch (RuntimeException error) {
            if (!Host.isRetriable(error)) throw error;
            return error.toString();
        }
    }

    private void putHeld() {
        try {
            retry = offer(held);
            if (retry == null) held = new ArrayList<>();
        } catch (Throwable error) {
            failure = error;
        }
    }

    /** The worker fetched these records before it knew of the seek, and will fetch from the new offset. */
    private synchronized void dropSought(List<SinkRecord> records) {
        for (Map<String, Object> seek : Json.objects(requests.get("seek"))) {
            TopicPartition partition = partition(seek);
            records.removeIf(record -> origin(record).equals(partition));
        }
    }

    private void put(List<SinkRecord> records) {
        dropSought(held);
        // A new error is reported first, so that the worker waits before the records are offered again.
        if (retry == null && !held.isEmpty() && (retry = offer(held)) == null) held.clear();
        dropSought(records);
        if (retry == null && records.size() >= OVERLAP_MIN && !isRetrying) {
            held = records;
            thread.execute(this::putHeld);
        } else if (retry == null) {
            retry = offer(records);
        }
        isRetrying = retry != null;
        if (isRetrying) set("retry", retry);
        retry = null;
    }

    private void flush(Map<String, Object> request) {
        dropSought(held);
        Map<TopicPartition, Long> limits = new HashMap<>();
        for (SinkRecord record : held) limits.merge(origin(record), record.originalKafkaOffset(), Math::min);
        synchronized (this) {
            for (Map<String, Object> seek : Json.objects(requests.get("seek"))) {
                limits.put(partition(seek), (Long) seek.get("offset"));
            }
        }
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (Map<String, Object> one : Json.objects(request.get("offsets"))) {
            offsets.put(partition(one), new OffsetAndMetadata(Math.max(0, Math.min((Long) one.get("offset"), limits.getOrDefault(partition(one), Long.MAX_VALUE)))));
        }
        Map<TopicPartition, OffsetAndMetadata> safe = task.preCommit(offsets);
        set("offsets", safe == null ? List.of() : safe.entrySet().stream().map(one -> position(one.getKey(), one.getValue().offset())).toList());
    }
}

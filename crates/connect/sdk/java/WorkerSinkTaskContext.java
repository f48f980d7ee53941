package org.apache.kafka.connect.runtime;

import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.sink.ErrantRecordReporter;
import org.apache.kafka.connect.sink.SinkTaskContext;

/** Has the name of Kafka's class, because Iceberg's connector reads its field {@code consumer} by reflection. */
public final class WorkerSinkTaskContext implements SinkTaskContext {
    private final SinkTaskContext context;
    private final Consumer<?, ?> consumer;

    public WorkerSinkTaskContext(SinkTaskContext context, Consumer<?, ?> consumer) {
        this.context = context;
        this.consumer = consumer;
    }

    public Map<String, String> configs() { return context.configs(); }
    public void offset(Map<TopicPartition, Long> offsets) { context.offset(offsets); }
    public void offset(TopicPartition partition, long offset) { context.offset(partition, offset); }
    public void timeout(long milliseconds) { context.timeout(milliseconds); }
    public Set<TopicPartition> assignment() { return context.assignment(); }
    public void pause(TopicPartition... partitions) { context.pause(partitions); }
    public void resume(TopicPartition... partitions) { context.resume(partitions); }
    public void requestCommit() { context.requestCommit(); }
    public ErrantRecordReporter errantRecordReporter() { return context.errantRecordReporter(); }
    public org.apache.kafka.common.metrics.PluginMetrics pluginMetrics() { return context.pluginMetrics(); } // Since Kafka 4.1
}

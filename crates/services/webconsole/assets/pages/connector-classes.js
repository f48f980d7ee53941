// Readable names for the classes of connectors, the most common first.

const CLASSES = new Map([
  ["Postgres", ["PostgreSQL CDC", "Streams every insert, update and delete of PostgreSQL tables."]],
  ["MySql", ["MySQL CDC", "Streams the changes in MySQL's binary log."]],
  ["MariaDb", ["MariaDB CDC", "Streams the changes in MariaDB's binary log."]],
  ["JdbcSource", ["Database source", "Polls tables or a query for new and changed rows."]],
  ["JdbcSink", ["Database sink", "Inserts or updates a row for each record."]],
  ["io.debezium.connector.jdbc.JdbcSinkConnector", ["Database sink (Debezium)", "Writes rows, with the settings of Debezium's connector."]],
  ["S3Sink", ["S3 sink", "Writes records as files to an object store."]],
  ["S3Source", ["S3 source", "Reads the files of an object store."]],
  ["IcebergSink", ["Iceberg sink", "Writes records to Apache Iceberg tables."]],
  ["ElasticsearchSink", ["Elasticsearch and OpenSearch sink", "Indexes each record as a document."]],
  ["HttpSink", ["HTTP sink", "Sends records to a URL."]],
  ["FileSource", ["File source", "Reads logs, CSV and JSON files, and follows them."]],
  ["FileSink", ["File sink", "Writes records to files."]],
  ["Datagen", ["Sample data (Datagen)", "Generates records to try things with."]],
  ["MqttSource", ["MQTT source", "Subscribes to the topics of an MQTT broker."]],
  ["MqttSink", ["MQTT sink", "Publishes records to an MQTT broker."]],
  ["SyslogSource", ["Syslog source", "Receives syslog messages."]],
  ["PrometheusSource", ["Prometheus source", "Scrapes metrics from HTTP endpoints."]],
  ["MirrorSource", ["MirrorMaker topics", "Copies the topics of another cluster."]],
  ["MirrorCheckpoint", ["MirrorMaker offsets", "Translates the offsets of another cluster's groups."]],
  ["MirrorHeartbeat", ["MirrorMaker heartbeats", "Writes records that show whether mirroring works."]],
  ["HdfsSink", ["HDFS sink", "Writes records as files, with the settings of the HDFS connector."]],
  ["FileStreamSource", ["Single file source", "Reads the lines of one file."]],
  ["FileStreamSink", ["Single file sink", "Appends each value to one file."]],
  ["SpoolDirCsvSource", ["Directory of CSV files", "Reads each CSV file that appears in a directory."]],
  ["SpoolDirJsonSource", ["Directory of JSON files", "Reads each JSON file with a schema."]],
  ["SpoolDirSchemaLessJsonSource", ["Directory of JSON files, schemaless", "Reads each JSON file without a schema."]],
  ["SpoolDirAvroSource", ["Directory of Avro files", "Reads each Avro container file."]],
  ["SpoolDirLineDelimitedSource", ["Directory of text files", "Makes a record of each line."]],
  ["SpoolDirBinaryFileSource", ["Directory of binary files", "Makes a record of each file."]],
  ["SpoolDirELFSource", ["Directory of W3C logs", "Reads files in the Extended Log Format."]],
  ["GcsSink", ["Google Cloud Storage sink", "Writes records as files to a bucket."]],
  ["GcsSource", ["Google Cloud Storage source", "Reads the files of a bucket."]],
  ["AzureBlobStorageSink", ["Azure Blob Storage sink", "Writes records as files to a container."]],
  ["AzureBlobStorageSource", ["Azure Blob Storage source", "Reads the files of a container."]],
  ["io.aiven.kafka.connect.gcs.GcsSinkConnector", ["Google Cloud Storage sink (Aiven)", "Writes files, with the settings of Aiven's connector."]],
  ["AzureBlobSink", ["Azure Blob Storage sink (Aiven)", "Writes files, with the settings of Aiven's connector."]],
  ["AivenKafkaConnectS3Sink", ["S3 sink (Aiven)", "Writes records to S3, with the settings of Aiven's connector."]],
]);

/** An unknown class is named by its words. @param {string} [name] @returns {{title: string, about: string, rank: number}} */
export function describeClass(name) {
  const short = (name ?? "").split(".").at(-1).replace(/(.)Connector$/, "$1");
  const key = CLASSES.has(name) ? name : short;
  const [title, about] = CLASSES.get(key) ?? [short.replace(/([a-z\d])([A-Z])/g, "$1 $2"), ""];
  return { title, about, rank: [...CLASSES.keys(), key].indexOf(key) };
}

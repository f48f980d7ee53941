//! Connect and the schema registry after a restore.

/// Each check prints a line if it fails, so that one run shows all.
const SCRIPT: &str = r#"
expect() { for _ in $(seq 100); do eval "$2" 2>&1 | grep -qE -- "$1" && return; sleep 0.5; done; echo "MISSING: $1 in: $2"; eval "$2" || true; }
schema() { curl -s -H 'Content-Type: application/json' -d "{\"schema\": \"\\\"$1\\\"\"}" "localhost:8081/subjects/$1/versions"; }
start() {
  rm -rf data
  ottla storage format --standalone --cluster-id 5L6g3nShT-eMCtK--X86sw --config node.properties
  ottla server node.properties >>server.log 2>&1 &
  expect '^\[\]' 'curl -s localhost:8083/connectors'
}
printf '%s\n' process.roles=broker,controller node.id=1 log.dirs=data controller.listener.names=CONTROLLER \
  listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093 controller.quorum.bootstrap.servers=127.0.0.1:9093 \
  {offsets.topic,transaction.state.log}.replication.factor=1 transaction.state.log.min.isr=1 ottla.services=registry,connect \
  remote.log.storage.system.enable=true rsm.config.storage.root=bucket remote.log.manager.task.interval.ms=200 ottla.backup.interval.ms=500 \
  >node.properties
printf '%s\n' name=archive connector.class=S3SinkConnector topics=orders "store.url=file://$PWD/archive" flush.size=1 \
  format.class=ByteArrayFormat value.converter=StringConverter >archive.properties
printf '%s\n' name=lines connector.class=FileStreamSourceConnector topic=lines "file=$PWD/lines" >lines.properties
printf '%s\n' name=copy connector.class=MirrorSourceConnector topics=orders source.cluster.{alias=a,bootstrap.servers=127.0.0.1:9092} \
  target.cluster.{alias=b,bootstrap.servers=127.0.0.1:9192} {,offset-syncs.topic.}replication.factor=1 offset-syncs.topic.location=target \
  'config.properties.exclude=remote.*' {key,value}.converter=ByteArrayConverter >copy.properties
ottla server --override={listeners=PLAINTEXT://127.0.0.1:9192\,CONTROLLER://127.0.0.1:9193,log.dirs=standby,ottla.http.address=127.0.0.1:0} \
  --override={ottla.services=connect,ottla.connect.listeners=http://127.0.0.1:8183} >>server.log 2>&1 &
standby() { ottla "$@" -b 127.0.0.1:9192 --connect-url http://127.0.0.1:8183; }
mkdir archive other; echo line >lines
start
ottla topic create orders -p 1 -c remote.storage.enable=true
for name in archive lines; do ottla connector create $name.properties; done
expect '"id":1\b' 'schema int'
echo first | ottla produce orders
for saved in sink_topic connector-lines SCHEMA; do expect . "grep -rl $saved bucket/ottla-backup 2>/dev/null"; done
sleep 3
kill -STOP $!; cp -a bucket saved; kill -CONT $!
echo only-copy | ottla produce orders
expect only-copy 'grep -r "" archive'
standby connector create copy.properties
expect only-copy 'standby consume a.orders'
standby connector stop copy
expect '"offset":1' 'standby connector offsets copy'
kill -KILL $!; wait $! || true
rm -r bucket; mv saved bucket
expect '^7$' 'curl -s localhost:8083 || echo $?'

start
ottla restore node.properties --yes >report || echo "exit $?" >>report
expect 'exit 3' 'cat report'
expect 'Connector lines is stopped' 'cat report'
expect '^2$' 'ottla connector list | grep -c STOPPED'
expect '"id":10002' 'schema long'
echo new | ottla produce orders
standby connector resume copy
expect 'truncated or restored' 'standby connector describe copy'
ottla connector resume archive
expect 'restored from a backup' 'ottla connector describe archive'
sed -i 's,/archive$,/other,' archive.properties
ottla connector stop archive
ottla connector create --replace archive.properties
expect '^done' 'ottla connector reset archive --yes && echo done'
ottla connector resume archive
expect new 'grep -rh "" other'
expect only-copy 'grep -r "" archive'
ottla restore node.properties --yes || [ $? = 3 ]
expect 'archive .*RUNNING' 'ottla connector list'
"#;

#[test]
fn connectors_come_back_stopped_and_no_output_or_schema_id_is_reused() {
    testkit::long_test!(Tiering);
    if let Some(output) = crate::manual::run_isolated(tempfile::tempdir().unwrap().path(), SCRIPT) {
        assert!(!output.contains("MISSING"), "{output}");
    }
}

//! The page on schema validation, and how validation meets mirrors, restores and dead letters.

use super::{check, check_page};

#[test]
fn from_counting_to_refusing() {
    check_page(testkit::Area::Schemas, "docs/schema-validation.md");
}

#[test]
fn configs_that_would_refuse_every_record_are_refused_and_not_mirrored() {
    testkit::long_test!(Schemas);
    check(
        r#"```properties
# east.properties
listeners=PLAINTEXT://127.0.0.1:9192,CONTROLLER://127.0.0.1:9193
log.dirs=east
confluent.schema.registry.url=http://127.0.0.1:1
```
```sh
on=confluent.value.schema.validation=true
ottla server east.properties &
ottla kafka-topics --bootstrap-server 127.0.0.1:9192 --create --topic _schemas --config $on # fails
ottla topic create t -b 127.0.0.1:9192 --config confluent.value.subject.name.strategy=com.shop.Own # fails
ottla topic create orders -b 127.0.0.1:9192 --config $on --config ottla.schema.validation.action=count
printf '\0\0\0\0\1\n' | ottla kafka-console-producer --bootstrap-server 127.0.0.1:9192 --topic orders --sync
ottla status -b 127.0.0.1:9192 # fails
```
```text
The internal topic _schemas cannot have schema validation.
String must be one of: TopicNameStrategy
orders: schemas cannot be validated
```
```sh
ottla server --override log.dirs=west --override ottla.services=none &
ottla topic create t --config $on # fails
ottla topic create t
ottla topic config t $on # fails
ottla mirror create from-east --source 127.0.0.1:9192
```
<!-- match: the broker has no schema registry: set confluent.schema.registry.url -->
<!-- wait: ottla mirror status from-east 2>&1 | grep 'schema validation is not copied' -->
```sh
ottla mirror promote from-east
ottla produce orders text
```"#,
    );
}

#[test]
fn a_restore_needs_no_registry_and_keeps_the_config() {
    testkit::long_test!(Schemas);
    check(
        r#"```properties
# server.properties
remote.log.storage.system.enable=true
rsm.config.storage.root=./bucket
remote.log.manager.task.interval.ms=200
ottla.backup.interval.ms=500
```
```sh
ottla server server.properties --override confluent.schema.registry.url=http://127.0.0.1:1 &
ottla topic create users --config cleanup.policy=compact
ottla produce users 'from before the check' --key 1
ottla topic config users confluent.value.schema.validation=true
ottla topic create events --config remote.storage.enable=true
```
<!-- wait: grep -qs schema.validation bucket/ottla-backup/*/cluster.json -->
```sh
ottla kafka-server-stop; wait; rm -r ottla-data
ottla server server.properties &
ottla restore server.properties --yes
ottla kafka-console-consumer --topic users --from-beginning --max-messages 1
ottla status # fails
```
```text
from before the check
users: schemas cannot be validated: the broker has no schema registry
```"#,
    );
}

#[test]
fn a_dead_letter_is_not_checked_by_another_leader() {
    testkit::long_test!(Schemas);
    check(
        r#"```sh
ottla cluster --dir c &
ottla kafka-topics --create --topic jobs --replica-assignment 1:2:3
ottla kafka-topics --create --topic dlq.jobs --replica-assignment 2:3:1 \
  --config errors.deadletterqueue.group.enable=true --config confluent.value.schema.validation=true
ottla kafka-configs --alter --entity-type groups --entity-name workers --add-config \
  share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true
echo 'from a client' | ottla kafka-console-producer --topic dlq.jobs --sync # fails
ottla produce jobs 'broken job'
ottla kafka-console-share-consumer --group workers --topic jobs --max-messages 1 --reject
```
```sh
ottla kafka-console-consumer --topic dlq.jobs --from-beginning --max-messages 1
```
```text
broken job
```"#,
    );
}

#[test]
fn a_mirror_of_one_topic_copies_its_validation_and_the_schemas_of_connect() {
    testkit::long_test!(Schemas);
    check(
        r#"```properties
# east.properties
listeners=PLAINTEXT://127.0.0.1:9192,CONTROLLER://127.0.0.1:9193
log.dirs=east
confluent.schema.registry.url=http://127.0.0.1:1
```
```sh
ottla server east.properties &
ottla server --override log.dirs=west --override ottla.services=none --override confluent.schema.registry.url=http://127.0.0.1:1 &
ottla kafka-topics --bootstrap-server 127.0.0.1:9192 --create --topic _ottla_connect_schemas_0a
ottla produce orders 'from before the check' -b 127.0.0.1:9192
ottla topic config orders confluent.value.schema.validation=true -b 127.0.0.1:9192
ottla mirror create from-east --source 127.0.0.1:9192 --topics orders
```
<!-- wait: ottla mirror status from-east 2>&1 | grep "must have the source's schema ids" -->
```sh
ottla mirror promote from-east
ottla kafka-console-consumer --topic orders --from-beginning --max-messages 1
ottla kafka-topics --describe --topic _ottla_connect_schemas_0a
ottla produce orders text # fails
```
```text
from before the check
the value has no schema id
```"#,
    );
}

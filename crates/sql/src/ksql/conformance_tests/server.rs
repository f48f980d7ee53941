//! One case on a node of its own, over HTTP, with the registry as it is shipped. Input records are sent one at a time, each after
//! the queries have committed the one before.

use std::time::Duration;

use client::admin::NewTopic;
use client::{Admin, Consumer, Producer, Record, TopicPartition};
use http_server::Method;
use serde_json::{Value as Json, json};

use super::cases::Case;
use super::run::{Failure, World, check_schema};
use crate::http_client::Address;
use crate::settings::With;
use crate::syntax::statement::Statement;

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        error.to_string().into()
    }
}

pub(super) fn attempt(case: &Case, partitions: i32) -> Result<(), Failure> {
    let node = testkit::Cluster::combined(1)
        .with("log.retention.ms=-1\nlog.message.timestamp.after.max.ms=9223372036854775807")
        .started();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_stack_size(crate::STACK_BYTES)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let any = ([127, 0, 0, 1], 0).into();
        let quick = [("commit.interval.ms", "10"), ("linger.ms", "0"), ("retry.backoff.ms", "10")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let beside = crate::beside_node_with(node.servers(), node.folder.path(), any, any, &quick).await?;
        let producer = Producer::builder(node.servers()).linger(Duration::ZERO).build().await?;
        let run = Run {
            case,
            partitions,
            node: node.servers(),
            admin: Admin::of(producer.cluster().clone()),
            producer,
            sql: Address::parse(&beside.sql.to_string())?,
            beside,
        };
        let result = tokio::time::timeout(testkit::timeout(), run.run()).await;
        run.beside.close().await;
        result.map_err(|_| "TIMEOUT".to_owned())?
    })
}

struct Run<'a> {
    case: &'a Case,
    partitions: i32,
    node: &'a str,
    admin: Admin,
    producer: Producer,
    sql: Address,
    beside: crate::Beside,
}

/// Without the quoted statement, whose words must not count as the reason.
fn refusal(message: &str) -> Failure {
    crate::Error::statement(message.split("\n  ").next().unwrap_or_default()).into()
}

impl Run<'_> {
    async fn run(&self) -> Result<(), Failure> {
        self.register_schemas().await?;
        for (name, count) in &self.case.topics {
            let is_declared =
                self.case.statements.iter().any(|sql| {
                    sql.contains(&format!("'{name}'")) && sql.to_lowercase().contains("partitions")
                });
            if count.is_some() || !is_declared {
                self.create_topic(name, count.unwrap_or(self.partitions)).await?;
            }
        }
        let (mut world, mut queries) = (World::default(), Vec::new());
        for sql in &self.case.statements {
            match world.engine.prepare(sql).ok().and_then(|mut all| all.pop()).map(|(statement, _)| statement)
            {
                Some(Statement::Select(query)) if self.case.is_rest => queries.push((sql, query)),
                statement => self.execute(&mut world, sql, statement).await?,
            }
        }
        let inputs = world.inputs(self.case)?;
        self.feed(&world, inputs).await?;
        if !self.case.is_rest || !self.case.outputs.is_empty() {
            for topic in self
                .case
                .outputs
                .iter()
                .map(|output| &output.topic)
                .chain(world.started.last().map(|query| &query.sink.topic))
            {
                if !world.topics.contains_key(topic)
                    && world.sources.iter().any(|source| source.topic == *topic)
                {
                    world.topics.insert(topic.clone(), self.read(topic).await?);
                }
            }
            world.compare(
                &self.case.outputs,
                world.sources.iter().all(|source| source.partitions == Some(1)),
            )?;
        }
        self.case.sources.iter().try_for_each(|(name, schema)| check_schema(&world.engine, name, schema))?;
        for (index, (sql, query)) in queries.iter().enumerate() {
            let lines = self.query(sql).await?;
            let Some(expected) = self.case.answers.get(index) else { continue };
            let rows: Vec<_> = lines.iter().filter_map(|line| line["row"].get("columns").cloned()).collect();
            let last = lines.iter().find_map(|line| line["finalMessage"].as_str());
            let freedom =
                (query.emit.is_none() || self.partitions > 1, query.limit.is_some() && last.is_none());
            super::rest::compare(
                expected,
                lines[0]["header"]["schema"].as_str().unwrap_or_default(),
                &rows,
                last,
                freedom,
            )?;
        }
        Ok(())
    }

    async fn create_topic(&self, name: &str, partitions: i32) -> Result<(), Failure> {
        Ok(self.admin.create_topics(&[NewTopic::new(name).partitions(partitions)], false).await.map(drop)?)
    }

    async fn register_schemas(&self) -> Result<(), Failure> {
        let registry = Address::parse(&self.beside.registry.to_string())?;
        for schema in &self.case.schemas {
            let (subject, kind) = (&schema.subject, schema.kind);
            let mut references = Vec::new();
            for (name, text) in &schema.references {
                let subject = name.replace('/', "_");
                registry
                    .post(
                        &format!("/subjects/{subject}/versions"),
                        &json!({"schemaType": kind, "schema": text}),
                    )
                    .await?;
                references.push(json!({"name": name, "subject": subject, "version": 1}));
            }
            registry
                .call(Method::PUT, &format!("/mode/{subject}"), json!({"mode": "IMPORT"}).to_string())
                .await?;
            let request =
                json!({"schemaType": kind, "schema": schema.text, "id": schema.id, "references": references});
            let (status, response) =
                registry.post(&format!("/subjects/{subject}/versions"), &request).await?;
            if status != 200 {
                return Err(response.to_string().into());
            }
            registry.call(Method::DELETE, &format!("/mode/{subject}"), String::new()).await?;
        }
        Ok(())
    }

    async fn execute(
        &self,
        world: &mut World,
        sql: &str,
        statement: Option<Statement>,
    ) -> Result<(), Failure> {
        if let Some(Statement::Create(create)) = statement
            && create.query.is_none()
            && let Ok(with) = With::read(&create.settings)
            && let (Some(topic), Ok(count)) = (with.text("KAFKA_TOPIC"), with.number("PARTITIONS"))
        {
            self.create_topic(&topic, count.map_or(self.partitions, |count| count as i32)).await?;
        }
        let (status, response) =
            self.sql.post("/ksql", &json!({"ksql": sql, "streamsProperties": self.case.properties})).await?;
        if status != 200 {
            return Err(refusal(response["message"].as_str().unwrap_or_default()));
        }
        world.engine = self.beside.server.snapshot();
        world.sources.extend(world.engine.catalog.sources.values().cloned());
        world.started.retain(|query| world.engine.queries.contains_key(&query.id));
        world.started.extend(
            response[0]["commandStatus"]["queryId"]
                .as_str()
                .and_then(|id| world.engine.queries.get(id))
                .cloned(),
        );
        Ok(())
    }

    async fn feed(&self, world: &World, inputs: Vec<Record>) -> Result<(), Failure> {
        if inputs.is_empty() && !self.case.is_rest && self.case.outputs.is_empty() {
            return Ok(());
        }
        let mut groups = Vec::new();
        for query in &world.started {
            let group = format!("_confluent-ksql-default_query_{}", query.id);
            // Its internal topics exist once it has joined its group.
            while !self.admin.list_groups(&[], &[]).await?.iter().any(|listed| listed.group_id == group) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let (consumer, mut partitions) =
                (Consumer::builder(self.node).group_id(&group).auto_commit(false).build().await?, Vec::new());
            for topic in self.admin.list_topics(true).await? {
                if topic.starts_with(&format!("{group}-")) && !topic.ends_with("-changelog")
                    || query.planned.reads.iter().any(|source| *source.topic == *topic)
                {
                    partitions.extend(consumer.partitions_of(&topic).await?);
                }
            }
            groups.push((consumer, partitions));
        }
        settle(&groups).await?;
        for record in inputs {
            self.producer.send(record).await?.await?;
            settle(&groups).await?;
        }
        if self.case.is_rest {
            // Tables in memory follow their topics with a small delay.
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
        Ok(())
    }

    async fn read(&self, topic: &str) -> Result<Vec<Record>, Failure> {
        let mut options = Consumer::builder(self.node).auto_offset_reset(client::AutoOffsetReset::Earliest);
        options.isolation_level = client::IsolationLevel::ReadCommitted;
        let mut consumer = options.build().await?;
        consumer.assign(consumer.partitions_of(topic).await?)?;
        let mut records = Vec::new();
        // A commit's marker can reach the topic after its offsets, and no poll returns it.
        let written = Consumer::builder(self.node).build().await?.end_offsets(&consumer.assignment()).await?;
        let mut unread = Vec::from_iter(written);
        while let Some((partition, end)) = unread.last() {
            if consumer.position(partition).await? >= *end {
                unread.pop();
                continue;
            }
            let polled = consumer.poll(Duration::from_millis(20)).await?.into_iter();
            records.extend(polled.map(|consumed| Record {
                key: consumed.key,
                value: consumed.value,
                ..Record::new(topic).timestamp(consumed.timestamp)
            }));
        }
        Ok(records)
    }

    async fn query(&self, sql: &str) -> Result<Vec<Json>, Failure> {
        // The inputs were written before the query.
        let mut properties = self.case.properties.clone();
        properties.remove("auto.offset.reset");
        let mut lines = self
            .sql
            .stream("/query", &json!({"ksql": sql, "streamsProperties": properties}))
            .await
            .map_err(|error| refusal(&error.to_string()))?;
        let mut body = String::new();
        while let Some(line) = lines.line().await? {
            body += &line;
        }
        serde_json::from_str::<Json>(&body).map_err(|error| format!("{error}: {body}"))?;
        Ok(super::compare::parse(&body)?.as_array().cloned().unwrap_or_default())
    }
}

/// Waits until each query in turn has committed all of its input.
async fn settle(groups: &[(Consumer, Vec<TopicPartition>)]) -> Result<(), Failure> {
    for (consumer, partitions) in groups {
        loop {
            // In this order, because a commit follows the records that it caused.
            let (committed, ends) =
                (consumer.committed(partitions).await?, consumer.end_offsets(partitions).await?);
            if ends.iter().all(|(partition, end)| {
                committed[partition].as_ref().map_or(0, |next| next.offset.0) == end.0
            }) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Ok(())
}

// Everyday jobs, on an empty cluster with all services.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { ConfigResourceTypes } = require("kafkajs");
const { kafka, run, until } = require("./browser.js");

const client = kafka();
const [admin, producer] = [client.admin(), client.producer()];
const folder = fs.mkdtempSync(`${require("node:os").tmpdir()}/ottla-console-`);
process.on("exit", () => fs.rmSync(folder, { recursive: true }));

/** Sets something up through the console's API. @param {string} operation @param {object} params */
async function call(operation, params) {
  const response = await fetch(`${process.argv[2]}/api/${operation}`, { method: "POST", headers: { "x-ottla-console": "1" }, body: JSON.stringify(params) });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text);
}

/** The first records of a topic, each as `partition key value`. @param {string} topic @param {number} count */
async function read(topic, count) {
  const [consumer, found] = [client.consumer({ groupId: `read-${topic}`, maxWaitTimeInMs: 100 }), []];
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ autoCommit: false, eachMessage: async ({ partition, message }) => found.push(`${partition} ${message.key?.toString("hex")} ${message.value}`) });
  await until(async () => found.length, count);
  await consumer.disconnect();
  return found;
}

const create = (topic, configs = {}) => call("topics.create", { name: topic, partitions: 3, configs });
const config = async (type, name, key) => (await admin.describeConfigs({ resources: [{ type, name, configNames: [key] }] })).resources[0].configEntries[0].configValue;
const committed = async (groupId, topic) => (await admin.fetchOffsets({ groupId, topics: [topic] }))[0].partitions.reduce((sum, { offset }) => sum + Math.max(0, Number(offset)), 0);
const expand = (user, text) => user.page.getByRole("cell", { name: text }).first().click();
const details = (user, partition, offset) => user.page.getByRole("region", { name: `Partition ${partition}, offset ${offset}` });

run({
  async "a client's first request for a topic succeeds"() {
    await Promise.all([admin.connect(), producer.connect()]);
    const consumer = kafka({ retry: { retries: 0 } }).consumer({ groupId: "first" });
    await consumer.connect();
    await consumer.subscribe({ topic: "new" });
    await consumer.disconnect();
  },

  async "find a record by text"(user) {
    await create("orders", { "retention.ms": "30d" });
    const timestamp = (id) => String(Date.now() - 3600000 + id * 1000);
    const messages = Array.from({ length: 300 }, (_, id) => ({ partition: id % 3, key: `k${id}`, value: JSON.stringify({ id, customer: { email: `user${id}@example.com` } }), timestamp: timestamp(id) }));
    await producer.send({ topic: "orders", messages });
    await user.job(async () => {
      for (const name of ["Topics", "orders"]) await user.follow(name);
      await user.fill({ filter: "User77@example.com" });
      await user.click("Search");
      await user.sees("1 match; everything was searched");
      await expand(user, /user77@/);
      await user.click("Copy value");
    });
    await details(user, 2, 25).waitFor();
    await user.page.context().grantPermissions(["clipboard-read"]);
    assert.equal(await user.page.evaluate(() => navigator.clipboard.readText()), messages[77].value);
    assert.equal(await user.page.getByRole("button", { name: "Export CSV" }).count(), 0);
    await user.click("customer.email");
    await user.page.getByRole("cell", { name: "user77@example.com", exact: true }).waitFor();
    await user.audit("record-expanded");
    await user.fill({ filter: "id=77" });
    await user.click("Search");
    await user.sees("The search was a condition");
  },

  async "reach the record at which a group is stuck"(user) {
    await admin.setOffsets({ groupId: "billing", topic: "orders", partitions: [{ partition: 1, offset: "42" }] });
    await user.job(async () => {
      await user.follow("billing");
      await user.sees("58 to 258");
      await user.sees("The lag is incomplete");
      await user.audit("group-incomplete");
      await user.follow("42");
    });
    await details(user, 1, 42).getByText("user127@").waitFor();
    await user.click("Next record");
    await details(user, 1, 43).getByText("user130@").waitFor();
  },

  async "set retention to seven days"(user) {
    const retention = () => config(ConfigResourceTypes.TOPIC, "orders", "retention.ms");
    await user.job(async () => {
      for (const name of ["Topics", "orders"]) await user.follow(name);
      await user.click("30 days");
      await user.fill({ value: "7" });
      await user.click("Save");
      await user.sees(/7 ms. Retention will delete about 300 of 300 records/);
      await user.audit("retention");
      assert.equal(await retention(), "2592000000");
      await user.fill({ value: "7d" });
      await user.click("Save");
    });
    await until(retention, "604800000");
  },

  async "edit and resend a dead letter, and delete its key"(user) {
    await Promise.all([create("accounts", { "cleanup.policy": "compact" }), create("accounts-dlt")]);
    const headers = { "kafka_original-topic": "accounts", "kafka_original-partition": Buffer.from([0, 0, 0, 2]) };
    await producer.send({ topic: "accounts-dlt", messages: [{ key: Buffer.from([0, 0, 0, 7]), value: '{"cents":"many"}', headers }] });
    await user.job(async () => {
      for (const name of ["Topics", "accounts-dlt"]) await user.follow(name);
      await expand(user, /many/);
      await user.sees("kafka_original-partition: 2");
      await user.click("Edit and resend");
      await user.fill({ value: '{"cents":5}' });
      await user.audit("record-edit");
      await user.click("Send");
      await user.sees("Wrote the record");
    });
    await user.open("/topic?name=accounts");
    await expand(user, /cents/);
    await user.submit("Delete key", {}, "Delete");
    assert.deepEqual(await read("accounts", 2), ['2 00000007 {"cents":5}', "2 00000007 null"]);
    await user.open("/topic?name=accounts-dlt");
    await user.preview("Delete records", {});
    await user.click("Delete");
    await user.sees("Deleted records");
    assert.ok((await admin.fetchTopicOffsets("accounts-dlt")).every(({ low, high }) => low === high));
    await producer.send({ topic: "new", messages: [{ partition: 0, value: Buffer.from("Müller", "latin1") }] });
    await assert.rejects(call("records.produce", { topic: "new", source: { topic: "new", spans: [[0, 0, 1]] }, value: "M\ufffdller!", value_format: "text" }), /not UTF-8/);
  },

  async "produce from an example, and compare versions"(user) {
    await create("payments");
    const fields = [{ name: "cents", type: "long" }, { name: "city", type: "string" }, { name: "note", type: ["null", "string"], default: null }];
    await call("schemas.register", { name: "payments-key", type: "AVRO", schema: '"string"' });
    for (const count of [2, 3]) await call("schemas.register", { name: "payments-value", type: "AVRO", schema: JSON.stringify({ type: "record", name: "Payment", fields: fields.slice(0, count) }) });
    await user.open("/topic?name=payments");
    await user.click("Produce");
    await user.sees("Written as avro Payment");
    await user.fill({ key: "ann" });
    await user.audit("produce");
    await user.click("Produce");
    await user.sees('{"cents":0,"city":"","note":null}');
    await user.follow("avro Payment (schema 3)");
    await user.sees(/\d+ unchanged lines/);
  },

  async "mend a connector with a wrong converter"(user) {
    await user.open("/connector-form");
    await user.sees("PostgreSQL CDC");
    assert.equal(await user.page.getByText("Database sink", { exact: true }).count(), 1);
    await user.audit("connector-classes");
    const settings = { "connector.class": "FileStreamSink", topics: "payments", file: `${folder}/out`, "key.converter": "JsonConverter", "value.converter": "JsonConverter", "tasks.max": 1, "connection.url": "jdbc:postgresql://db/shop?user=app&password=hunter2" };
    await user.submit("Paste JSON", { json: JSON.stringify({ name: "archive", config: settings }) }, "Save");
    await user.sees("key.converter cannot read the key, which looks like Avro");
    assert.doesNotMatch(JSON.stringify(await call("connectors.describe", { name: "archive" })), /hunter2/);
    await user.job(async () => {
      await user.page.getByRole("link", { name: /^payments-\d@0$/ }).waitFor();
      assert.equal(await user.page.getByText("Healthy.").count(), 0);
      for (const text of ["Internal partitions", "At most"]) await user.sees(text);
      await user.audit("overview-attention");
      await user.follow("archive");
      await user.sees("the key is avro and the value is avro");
      await user.audit("connector-converter");
      await user.submit("Use matching converters", {}, "Save");
    });
    await until(async () => fs.readFileSync(`${folder}/out`, "utf8").includes("cents=0"), true);
    assert.match((await call("connectors.config", { name: "archive" }))["connection.url"], /hunter2/);
    await user.click("Stop");
    await user.sees("Stopped");
    await until(() => committed("connect-archive", "payments"), 1);
    await user.follow("Offsets");
    await user.sees('{"kafka_offset":1}');
    await user.audit("connector-offsets");
    await user.submit("Reset", {}, "Reset");
    await until(() => committed("connect-archive", "payments"), 0);
  },

  async "pause a failing query"(user) {
    await create("readings");
    const run = (statement) => call("sql.run", { statement, properties: { "auto.offset.reset": "earliest" } });
    await run("CREATE STREAM readings (n INT) WITH (kafka_topic='readings', value_format='json');");
    await run("CREATE STREAM doubled AS SELECT 2 * n AS n FROM readings;");
    const send = (value) => producer.send({ topic: "readings", messages: [{ partition: 0, value }] });
    for (const value of ["not JSON", '{"n":1}']) await send(value);
    await read("DOUBLED", 1);
    const [{ group, name }] = await call("queries.list", {});
    await user.job(async () => {
      await user.follow(name);
      await user.click("Pause");
    });
    await user.page.getByRole("button", { name: "Resume" }).waitFor();
    await until(async () => (await admin.describeGroups([group])).groups[0].members.length, 0);
    await send('{"n":2}');
    await user.page.getByRole("link", { name: "1", exact: true }).waitFor();
    await user.audit("queries");
    await user.submit("Terminate", {}, "Terminate");
    await user.sees("Nothing matches");
  },

  async "a quota for a busy client"(user) {
    await user.open("/clients");
    await user.sees("127.0.0.1");
    await user.audit("clients");
    await user.submit("Quota", { client_id: "busy", value: "1000000" }, "Save");
    await user.open("/access?tab=quotas");
    await user.sees("1,000,000");
  },

  async "brokers, moves and tiering"(user) {
    await user.open("/broker?name=1&search=log.cleaner.backoff.ms");
    await user.submit("Edit", { value: "20s" }, "Save");
    await until(() => config(ConfigResourceTypes.BROKER, "1", "log.cleaner.backoff.ms"), "20000");
    for (const [path, text] of Object.entries({ "broker?name=1": "20 seconds", brokers: "% used", "brokers?tab=moves": "The brokers are balanced", "brokers?tab=tiering": "No topic is tiered" })) {
      await user.open(`/${path}`);
      await user.sees(text);
      await user.audit(path.replace(/\W+/g, "-"));
    }
    await user.open("/topic?name=orders&tab=partitions");
    await user.preview("Move", { brokers: "1, 9" });
    await user.sees("copied to 1 broker");
    await user.click("Move");
    await user.page.getByRole("alert").getByText(/broker 9/).waitFor();
  },

  async "find a topic by keyboard, and decode it with a file"(user) {
    await producer.send({ topic: "trips", messages: [{ value: Buffer.from("\x08\x07\x12\x05Turku", "latin1") }] });
    await user.open("/groups");
    await user.sees("billing");
    await user.page.keyboard.press("Control+k");
    await user.page.keyboard.type("TRIP");
    await user.page.getByRole("option", { name: "trips" }).waitFor();
    await user.audit("find");
    await user.page.keyboard.press("Enter");
    await user.page.getByRole("heading", { name: "trips" }).waitFor();
    await user.click("Options");
    await user.click("Use .proto");
    await user.page.locator("[name=file]").setInputFiles({ name: "trip.proto", mimeType: "text/plain", buffer: Buffer.from('syntax = "proto3"; message Trip { int32 km = 1; string city = 2; }') });
    await user.click("Save");
    await user.sees('{"km":7,"city":"Turku"}');
  },
});

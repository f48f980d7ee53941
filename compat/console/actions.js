// The console's main actions and bad input, on an empty cluster with all services.

const assert = require("node:assert/strict");
const { ConfigResourceTypes } = require("kafkajs");
const { kafka, run, until } = require("./browser.js");

const client = kafka();
const [admin, producer] = [client.admin(), client.producer()];
const HTML = '<img src=x onerror="document.title=1">';
const LARGE = "9007199254740993";

/** @param {string} topic @returns {Promise<number>} */
const size = async (topic) => (await admin.fetchTopicOffsets(topic)).reduce((sum, { high }) => sum + Number(high), 0);

/** All records of a topic, sorted. @param {string} topic @returns {Promise<string[]>} */
async function read(topic) {
  const [consumer, found, count] = [client.consumer({ groupId: `read-${topic}`, maxWaitTimeInMs: 100 }), [], await size(topic)];
  await consumer.subscribe({ topic, fromBeginning: true });
  const eachMessage = async ({ message: { key, value, headers } }) => found.push(`${key} ${value?.toString("latin1")} ${Object.entries(headers)}`);
  await consumer.run({ autoCommit: false, eachMessage });
  await until(async () => found.length, count);
  await consumer.disconnect();
  return found.sort();
}

/** @param {string} first @param {string[]} more */
const record = (first, ...more) => JSON.stringify({ type: "record", name: "Payment", fields: [{ name: first, type: "long" }, ...more.map((name) => ({ name, type: "string", default: "" }))] });

run({
  async "empty pages"(user) {
    await Promise.all([admin.connect(), producer.connect()]);
    for (const [path, text] of Object.entries({ groups: "No groups yet", transactions: "No open transactions", topics: "No topics yet" })) {
      await user.open(`/${path}`);
      await user.sees(text);
    }
    await user.audit("topics-empty");
  },

  async "create and configure a topic"(user) {
    await user.submit("Create topic", { name: "orders", partitions: "3", configs: "max.message.bytes=20000000" }, "Create");
    await until(async () => (await admin.fetchTopicOffsets("orders")).length, 3);
    await user.open("/topic?name=orders&tab=configs&search=retention.bytes");
    await user.page.getByRole("row", { name: /^retention\.bytes/ }).getByRole("button", { name: "Edit" }).click();
    await user.fill({ value: LARGE });
    await user.click("Save");
    const resources = [{ type: ConfigResourceTypes.TOPIC, name: "orders", configNames: ["retention.bytes"] }];
    await until(async () => (await admin.describeConfigs({ resources })).resources[0].configEntries[0].configValue, LARGE);
  },

  async "produce, browse and search"(user) {
    const cities = ["Kiel", "Lyon", "Porto", "Turku"];
    const messages = Array.from({ length: 120 }, (_, id) => ({ key: `customer-${id % 17}`, value: JSON.stringify({ id, city: cities[id % 4], amount: id * 3 }) }));
    await producer.send({ topic: "orders", messages });
    await user.open("/topic?name=orders");
    await user.sees("50 records shown");
    await user.audit("records");
    await user.submit("Produce", { key: HTML, value: `{"id":${LARGE},"amount":0}`, headers: `h=${HTML}` }, "Produce");
    await user.sees(`{"id":${LARGE},`);
    assert.ok((await read("orders")).includes(`${HTML} {"id":${LARGE},"amount":0} h,${HTML}`));
    await user.fill({ filter: "amount > 300 AND city = 'Kiel'" });
    await user.click("Search");
    await user.sees("4 matches; everything was searched");
    await user.fill({ filter: "amount >" });
    await user.click("Search");
    await user.page.getByRole("alert").waitFor();
  },

  async "live tail"(user) {
    await user.open("/topic?name=orders&start=end");
    await user.sees("0 new records");
    await producer.send({ topic: "orders", messages: [{ key: "=1+1", value: "arrived live" }] });
    await user.sees("arrived live");
  },

  async "bad input stays text"(user) {
    await producer.send({ topic: "orders", messages: [{ key: "undecodable", value: Buffer.from([0, 0, 0, 9, 9, 255, 254]) }] });
    await producer.send({ topic: "orders", messages: [{ key: "large", value: "x".repeat(10 << 20) }] });
    await user.open("/topic?name=orders");
    for (const text of [HTML, "xxxxxxxx", "0000000909fffe"]) await user.sees(text);
    assert.match(String(await user.download(user.page.getByRole("button", { name: /CSV/ }))), /,"?'=1\+1/);
    await user.page.getByRole("row", { name: /onerror/ }).getByRole("button").click();
    await user.sees(`h: ${HTML}`);
    await user.audit("record");
    assert.equal(await user.page.locator("img[src=x]").count(), 0);
  },

  async "export, import and replay"(user) {
    await admin.createTopics({ timeout: 60000, topics: ["copy", "again"].map((topic) => ({ topic, numPartitions: 3 })) });
    await user.open(`/topic?${new URLSearchParams({ name: "orders", filter: "ROWKEY <> 'large'" })}`);
    const buffer = await user.download(user.page.getByRole("link", { name: "Export all" }));
    await user.submit("Replay", { target: "again" }, "Replay");
    await user.open("/topic?name=copy");
    await user.click("Import");
    await user.page.locator("[name=file]").setInputFiles({ name: "orders.jsonl", mimeType: "text/plain", buffer });
    await user.click("Import");
    await user.sees("Imported 123 records");
    const [orders, copy, again] = await Promise.all(["orders", "copy", "again"].map(read));
    assert.deepEqual(copy, orders.filter((line) => !line.startsWith("large")));
    assert.deepEqual(again, copy);
  },

  async "reset a group"(user) {
    await admin.setOffsets({ groupId: HTML, topic: "copy", partitions: [0, 1, 2].map((partition) => ({ partition, offset: "5" })) });
    await user.open("/groups");
    await user.page.getByRole("link", { name: HTML }).click();
    await user.sees("108");
    await user.audit("group");
    await user.click("Reset offsets");
    await user.fill({ position: "-2" });
    await user.click("Preview");
    await user.sees("Commit these offsets?");
    const offsets = async () => (await admin.fetchOffsets({ groupId: HTML, topics: ["copy"] }))[0].partitions.map(({ offset }) => offset);
    assert.deepEqual(await offsets(), ["5", "5", "5"]);
    await user.click("Commit");
    await until(offsets, ["3", "3", "3"]);
  },

  async "abort a transaction"(user) {
    const transaction = client.producer({ transactionalId: "stuck", transactionTimeout: 600000 });
    await transaction.connect();
    const open = await transaction.transaction();
    await open.send({ topic: "again", messages: [{ value: "never" }] });
    await user.open("/transactions");
    await user.submit("Abort", {}, "Abort");
    await user.sees("No open transactions");
    await assert.rejects(open.commit());
  },

  async "schemas"(user) {
    await user.open("/schemas");
    await user.submit("Register schema", { name: "payments-value", schema: record("cents") }, "Register");
    await user.submit("New version", { schema: record("cents", "note") }, "Register");
    await user.sees("Changes from version 1 to 2");
    await user.audit("schema");
    await admin.createTopics({ timeout: 60000, topics: [{ topic: "payments", numPartitions: 3 }] });
    await user.open("/topic?name=payments");
    await user.submit("Produce", { key: "k", value: '{"cents":1,"note":"a"}' }, "Produce");
    await user.sees('{"cents":1,"note":"a"}');
    assert.deepEqual(await read("payments"), ["k \0\0\0\0\x02\x02\x02a "]);
  },

  async "connectors"(user) {
    await user.open("/connector-form");
    await user.page.getByRole("link", { name: /Datagen|Generator/ }).first().click();
    await user.click("Validate");
    await user.sees("to correct");
    await user.fill({ name: "clicks", "kafka.topic": "clicks", quickstart: "pageviews", iterations: "30", "max.interval": "1" });
    await user.click("Preview");
    await user.sees("pageid");
    await user.audit("connector-form");
    await user.click("Create");
    await until(async () => (await size("clicks")) >= 30, true);
    await user.sees("Running tasks");
    await user.click("Pause");
    await user.sees("Paused");
    await user.audit("connector");
  },

  async "SQL and lineage"(user) {
    await user.open("/sql");
    await user.page.locator(".cm-content").click();
    await user.page.keyboard.insertText(`CREATE STREAM payments WITH (kafka_topic='payments', value_format='avro'); CREATE STREAM large AS SELECT cents + ${LARGE} - 1 AS n FROM payments;
      INSERT INTO payments VALUES (3, 'b'); SET 'auto.offset.reset'='earliest'; SELECT n FROM large EMIT CHANGES;`);
    await user.click("Run");
    await user.page.getByRole("cell", { name: "9007199254740995" }).waitFor();
    await user.page.locator("summary", { hasText: "LARGE" }).waitFor();
    await user.audit("sql");
    await user.open("/lineage");
    for (const name of ["clicks", "payments", "LARGE"]) await user.page.locator("svg text", { hasText: name }).first().waitFor();
    await user.audit("lineage");
  },

  async "overview, in the dark theme"(user) {
    await user.open("/");
    await user.sees("Healthy.");
    await user.click("Dark theme");
    await user.audit("overview");
    await user.click("Light theme");
  },

  async "delete a topic"(user) {
    await user.open("/topic?name=again");
    await user.submit("Delete", {}, "Cancel");
    assert.ok((await admin.listTopics()).includes("again"));
    await user.submit("Delete", {}, "Delete");
    await until(async () => (await admin.listTopics()).includes("again"), false);
  },
});

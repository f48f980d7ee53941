// Searching, idle groups, a database sink, SQL and cleaning up, on an empty cluster with all services.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const { kafka, run, until } = require("./browser.js");

const client = kafka();
const admin = client.admin();
const producer = client.producer();
const folder = fs.mkdtempSync(`${require("node:os").tmpdir()}/ottla-console-`);
process.on("exit", () => fs.rmSync(folder, { recursive: true }));

const ORDERS = "shop.orders.v1";
const CITIES = ["Kiel", "Lyon", "Porto", "Turku"];
/** The time of the first order. The others follow by the minute. */
const FIRST_MS = Date.now() - 2 * 3600000;

/** @param {string} seed */
const uuid = (seed) => createHash("sha256").update(seed).digest("hex").replace(/(.{8})(.{4})(.{4})(.{4})(.{12}).*/, "$1-$2-$3-$4-$5");
/** @param {...string} names */
const create = (...names) => admin.createTopics({ timeout: 60000, topics: names.map((topic) => ({ topic, numPartitions: 3 })) });

/** @param {number} id */
function order(id) {
  const customer = { id: uuid(`customer ${id}`), email: `user${id}@example.com`, address: { city: CITIES[id % 4], "post-code": String(24100 + id) } };
  const value = { eventId: uuid(`event ${id}`), eventType: id % 10 ? "OrderPlaced" : "OrderCancelled", from: id % 3 ? "web" : "app", customer, items: [{ sku: `A-${id}` }] };
  return { partition: id % 3, key: uuid(`order ${id}`), value: JSON.stringify(value), timestamp: String(FIRST_MS + id * 60000) };
}

/** @param {any} user @param {string} filter @param {number} count */
async function search(user, filter, count) {
  await user.fill({ filter });
  await user.click("Search");
  await user.sees(new RegExp(`^${count} match(es)?; everything was searched`));
}

/** The marked texts that are neither cut off nor below the window. @param {any} user @returns {Promise<string[]>} */
function visibleMarks(user) {
  return user.page.locator("mark").evaluateAll((marks) => {
    const isVisible = (mark) => {
      const { right, bottom } = mark.getBoundingClientRect();
      return globalThis.document.elementFromPoint(right - 3, bottom - 3) === mark;
    };
    return marks.filter(isVisible).map((mark) => mark.textContent);
  });
}

run({
  async "a search shows and marks its matches"(user) {
    await Promise.all([admin.connect(), producer.connect()]);
    await create(ORDERS, "app-logs", "shop.customers", "test-1", "test-2", "my-test-3");
    await producer.send({ topic: ORDERS, messages: Array.from({ length: 48 }, (_, id) => order(id)) });
    await user.open(`/topic?name=${ORDERS}`);
    await user.sees("Retention");
    await search(user, "USER17@example.com", 1);
    assert.deepEqual(await visibleMarks(user), ["user17@example.com"]);
    await search(user, order(5).key, 1);
    assert.deepEqual(await visibleMarks(user), [order(5).key]);
    await search(user, "@example.com", 48);
    await user.audit("search-text");
    assert.ok((await visibleMarks(user)).length >= 10);
    assert.ok((await user.page.locator("td.wide").first().boundingBox()).width > 500);
  },

  async "a condition has the time zone of the list"(user) {
    await user.open(`/topic?name=${ORDERS}`);
    const shown = await user.page.locator("tbody tr:nth-child(5) td:nth-child(3)").innerText();
    assert.equal(Date.parse(`${shown}+09:00`), Number(order(43).timestamp));
    await search(user, `ROWTIME >= '${shown}'`, 5);
    await user.sees("Time (Asia/Tokyo)");
    const file = await user.download(user.page.getByRole("link", { name: "Export all" }));
    assert.equal(String(file).trim().split("\n").length, 5);
  },

  async "a condition spells a field as its column button does"(user) {
    await user.open(`/topic?name=${ORDERS}`);
    await user.page.locator("td.wide").first().click();
    await user.sees("Show as a column");
    const conditions = [["customer.address.city", "Lyon", 12], ["from", "app", 16], ["customer.address.`post-code`", "24107", 1], ["items[1].sku", "A-3", 1]];
    for (const [path] of conditions) await user.page.getByRole("button", { name: path, exact: true }).waitFor();
    for (const [path, value, count] of conditions) {
      await search(user, `${path} = '${value}'`, count);
      assert.equal((await visibleMarks(user))[0], `"${value}"`);
    }
  },

  async "what is no field is text"(user) {
    await search(user, 'eventType == "OrderCancelled"', 5);
    await user.sees("the condition eventType == 'OrderCancelled'");
    await search(user, "amount=1", 0);
    await user.click("Search for the text instead");
    await user.sees("The search was for text");
    await producer.send({ topic: "app-logs", messages: [200, 500, 404, 500].map((status) => ({ partition: 0, value: `GET /cart status=${status}` })) });
    await user.open("/topic?name=app-logs");
    await search(user, "status=500", 2);
    assert.deepEqual(await visibleMarks(user), ["status=500", "status=500"]);
  },

  async "idle groups take one line of the overview"(user) {
    const commit = (_, index) => admin.setOffsets({ groupId: `reader-${index}`, topic: ORDERS, partitions: [{ partition: 0, offset: index === 4 ? "2" : "15" }] });
    await Promise.all(Array.from({ length: 9 }, commit));
    await user.open("/");
    await user.sees("The largest lags: reader-4 (14),");
    assert.equal(await user.page.locator("[aria-label=Problems] tbody tr").count(), 1);
    await user.audit("idle-groups");
    await user.follow("9 idle groups");
    assert.equal(await user.page.locator("[aria-label=Groups] td").first().innerText(), "reader-4");
  },

  async "a database sink works at the first attempt"(user) {
    const changes = [["ann", "Kiel"], ["bob", "Lyon"], ["ann", "Porto"], ["bob", null], ["eve", "Turku"]];
    await producer.send({ topic: "shop.customers", messages: changes.map(([key, city]) => ({ key, value: city && JSON.stringify({ login: key, city }) })) });
    await user.open("/connector-form");
    await user.follow("Database sink");
    await user.fill({ name: "customers", topics: "shop.customers", "connection.url": `jdbc:sqlite:${folder}/shop.db` });
    await user.sees("The keys are text. The values are json.");
    await user.audit("sink-form");

    const converter = await user.page.locator("[name='key.converter']").inputValue();
    await user.fill({ "delete.enabled": "false", "key.converter": "org.apache.kafka.connect.json.JsonConverter" });
    await user.click("Create");
    await user.sees(/shop.customers-\d@\d is a tombstone/);
    await user.sees("The first records cannot be read");
    await user.audit("sink-check");
    await user.click("Cancel");

    await user.fill({ "delete.enabled": "true", "key.converter": converter });
    await user.click("Create");
    await user.sees("1 of 1");
    const script = "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute('SELECT * FROM shop_customers ORDER BY login'))";
    await until(async () => String(execFileSync("python3", ["-c", script, `${folder}/shop.db`], { stdio: "pipe" })).trim(), "('ann', 'Porto') ('eve', 'Turku')");
  },

  async "a topic leads to SQL, which lists the topics"(user) {
    await user.open("/topic?name=shop.customers");
    await user.follow("Query in SQL");
    await user.click("Run");
    await user.page.getByRole("cell", { name: "Turku", exact: true }).waitFor();
    for (const key of ["ControlOrMeta+a", "Backspace"]) await user.page.locator(".cm-content").press(key);
    await user.page.keyboard.insertText(`SELECT * FROM ${ORDERS};`);
    await user.click("Run");
    await user.sees(`a dot or a hyphen needs quotes: "${ORDERS}"`);
    await user.page.getByRole("button", { name: ORDERS }).waitFor();
    await user.open(`/sql?${new URLSearchParams({ dialect: "standard", text: `SELECT * FROM ${ORDERS};` })}`);
    await user.click("Run");
    await user.sees(`this topic needs quotes: "${ORDERS}"`);
    await user.click(ORDERS);
    await user.sees("48 rows");
    await user.page.getByRole("cell", { name: "OrderCancelled" }).first().waitFor();
    await user.audit("sql-topics");
  },

  async "a view works in the editor, and is listed with its error"(user) {
    const execute = async (text) => {
      await user.open(`/sql?${new URLSearchParams({ text })}`);
      await user.click("Run");
    };
    await producer.send({ topic: "divisors", messages: [{ value: '{"n":4}' }] });
    await execute("CREATE MATERIALIZED VIEW shares AS SELECT 1000 / n AS share FROM divisors; SELECT * FROM shares; SHOW VIEWS");
    for (const name of ["250", "view.public.shares"]) await user.page.getByRole("cell", { name, exact: true }).waitFor();
    await user.page.locator("summary", { hasText: "shares" }).waitFor();
    await producer.send({ topic: "divisors", messages: [{ value: '{"n":0}' }] });
    await user.open("/");
    await user.sees("view_unreadable");
    await user.audit("overview-view");
    await user.follow("shares");
    await user.page.getByRole("row", { name: /shares.*Running.*division by zero/ }).waitFor();
    await user.audit("queries-view");
    await user.open("/lineage?search=shares");
    await user.page.getByRole("link", { name: "view shares running · lag 0", exact: true }).waitFor();
    await user.open("/groups?search=_confluent");
    await user.sees("Nothing matches");
    await user.page.getByLabel("Show internal groups").check();
    await user.sees("_confluent-ksql-default_views");
  },

  async "a guess is a warning, not a refusal"(user) {
    await producer.send({ topic: "my-test-3", messages: ["a", "b", "c", "d", "e", "f"].map((key) => ({ partition: 1, key, value: "placed by hand" })) });
    await user.open("/topic?name=my-test-3");
    await user.click("Produce");
    await user.page.locator("dialog[open]").waitFor();
    await user.fill({ key: "new", value: "written" });
    await user.click("Produce");
    assert.match(await user.page.locator("dialog .warn").innerText(), /murmur2.*“Partition/);
    await user.click("Write anyway");
    await user.sees("7 records shown");
  },

  async "remove a topic from a group"(user) {
    await admin.setOffsets({ groupId: "reader-0", topic: "app-logs", partitions: [{ partition: 0, offset: "1" }] });
    await user.open("/group?name=reader-0");
    await user.preview("Remove a topic", { scope: ORDERS });
    await user.click("Remove");
    await until(async () => (await admin.fetchOffsets({ groupId: "reader-0" })).map(({ topic }) => topic), ["app-logs"]);
  },

  async "delete records up to an offset"(user) {
    await user.open(`/topic?name=${ORDERS}`);
    await user.preview("Delete records", { position: "5", partitions: "0,2" });
    await user.sees("Delete about 10 records?");
    await user.click("Delete");
    await until(async () => (await admin.fetchTopicOffsets(ORDERS)).map(({ partition, low }) => `${partition}:${low}`).sort(), ["0:5", "1:0", "2:5"]);
  },

  async "count invalid records, refuse them, and turn validation off"(user) {
    const topic = "payments";
    const sender = kafka({ clientId: "<b>till</b>" }).producer();
    const send = (value) => sender.send({ topic, messages: [{ key: "k", value }] }).then(() => "accepted", (error) => error.type ?? error.cause?.type);
    const stored = async () => {
      const { resources } = await admin.describeConfigs({ resources: [{ type: 2, name: topic }] });
      const entries = resources[0].configEntries.filter(({ configName }) => /^confluent\.|validation/.test(configName));
      return entries.map(({ configName, configValue }) => `${configName}=${configValue}`).sort();
    };
    await Promise.all([create(topic), sender.connect()]);
    await user.open(`/topic?name=${topic}`);
    await user.follow("Validation");
    await user.submit("Turn on", {}, "Save");
    await user.sees("No invalid record so far");
    assert.equal(await send("plain text"), "accepted");
    for (const text of ["No schema id, accepted", "the value has no schema id", "<b>till</b>"]) await user.sees(text);

    await user.submit("Change", { mode: "refuse" }, "Save");
    await user.sees("Invalid records are refused");
    assert.equal(await send(Buffer.from([0, 0, 0, 0x30, 0x39, 2])), "INVALID_RECORD");
    for (const text of ["Schema not in the subject, refused", /12345.*payments-value/]) await user.sees(text);
    await user.audit("validation");

    await user.submit("Change", { key: "RecordNameStrategy", value: "", level: "body" }, "Save");
    await user.sees("The data is checked too");
    assert.deepEqual(await stored(), ["confluent.key.schema.validation=true", "confluent.key.subject.name.strategy=RecordNameStrategy", "ottla.schema.validation.action=refuse", "ottla.schema.validation.level=body"]);
    await user.submit("Change", { mode: "off" }, "Save");
    await user.sees("Validation is off");
    assert.equal(await send("plain text"), "accepted");
  },

  async "delete topics by pattern"(user) {
    await user.open("/topics");
    await user.preview("Delete by pattern", { pattern: "test-.*" });
    await user.sees("Delete 2 topics?");
    await user.audit("delete-by-pattern");
    await create("test-later");
    await user.click("Delete");
    await until(async () => (await admin.listTopics()).filter((name) => name.includes("test-")).sort(), ["my-test-3", "test-later"]);
  },
});

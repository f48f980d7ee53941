// A read-only console whose registry, Connect and SQL are down, on a cluster whose topic `orders` has one record.

const assert = require("node:assert/strict");
const { kafka, run } = require("./browser.js");

const CHANGES = /Create|Delete|Produce|Import|Replay|Send again|Reset|Register|Edit|Set quota|Add partitions|Abort|Remove|Move|Allow/;

run({
  async "read-only pages offer no change"(user) {
    const admin = kafka().admin();
    await admin.setOffsets({ groupId: "billing", topic: "orders", partitions: [{ partition: 0, offset: "0" }] });
    const pages = { topics: "orders", "topic?name=orders&tab=configs": "cleanup.policy", "group?name=billing": "orders", "access?tab=quotas": "No quotas", "topic?name=orders": "1 record shown" };
    for (const [path, text] of Object.entries(pages)) {
      await user.open(`/${path}`);
      for (const expected of ["Read-only", text]) await user.sees(expected);
      assert.deepEqual((await user.page.locator("main button, main a.button").allInnerTexts()).filter((label) => CHANGES.test(label)), [], path);
    }
    await user.audit("read-only");
    const remove = () => fetch("/api/topics.delete", { method: "POST", headers: { "x-ottla-console": "1" }, body: '{"name": "orders"}' }).then(({ status }) => status);
    assert.equal(await user.page.evaluate(remove), 403);
    assert.ok((await admin.listTopics()).includes("orders"));
  },

  async "a service that is down affects only its own panel"(user) {
    for (const [path, service] of Object.entries({ schemas: "The schema registry", connectors: "Kafka Connect", sql: "The SQL server", lineage: "Kafka Connect" })) {
      await user.open(`/${path}`);
      await user.sees(`${service} does not respond`);
      await user.audit(`${path}-down`);
    }
    await user.page.locator("svg text", { hasText: "billing" }).first().waitFor();
    await user.open("/");
    await user.sees(/The brokers are in order. Not checked\s+service connect: its connectors were not checked: Kafka Connect does not respond/);
  },
});

// Statements, inserts, pull queries and push queries with ksqldb-client and ksqldb-js.
const assert = require("node:assert/strict");
const KsqldbClient = require("ksqldb-client");
const KsqldbJs = require("ksqldb-js");

const url = new URL(process.argv[2]);
const create = (name) => `CREATE STREAM ${name} (id INT KEY, n INT) WITH (KAFKA_TOPIC='${name}', VALUE_FORMAT='JSON', PARTITIONS=4);`;

async function ksqldbClient() {
  const client = new KsqldbClient({ host: `http://${url.hostname}`, port: Number(url.port) });
  await client.connect();
  assert.equal((await client.executeStatement(create("a"))).status, 200);
  for (const id of [1, 2, 3]) assert.equal((await client.insertInto("a", { id, n: id * 10 })).status, 200);
  assert.deepEqual((await client.query("SELECT n FROM a WHERE id = 2;")).data.rows, [{ N: 20 }]);
  const pushed = [];
  await client.streamQuery("SELECT n FROM a EMIT CHANGES LIMIT 3;", ({ rows = [] }) => pushed.push(...rows.map((row) => row.N)));
  assert.deepEqual(pushed.sort(), [10, 20, 30]);
  assert.equal((await client.query("SELECT nothing FROM a;")).status, 400);
  await client.disconnect();
  console.log("ksqldb-client: ok");
}

async function ksqldbJs() {
  const client = new KsqldbJs({ ksqldbURL: url.origin });
  await client.ksql(create("b"));
  await client.insertStream("b", [1, 2, 3].map((id) => ({ id, n: id * 10 })));
  const pushed = [];
  await new Promise((resolve, reject) => {
    const take = (chunk) => pushed.push(JSON.parse(chunk)) === 4 && resolve();
    client.push("SELECT n FROM b EMIT CHANGES LIMIT 3;", take).catch(reject);
  });
  assert.deepEqual(pushed.slice(1).flat().sort(), [10, 20, 30]);
  assert.deepEqual((await client.pull("SELECT n FROM b WHERE id = 2;")).slice(1), [[20]]);
  console.log("ksqldb-js: ok");
}

ksqldbClient().then(ksqldbJs);

// kafkajs.js SERVERS MECHANISM: logs in as alice and writes one record.
const { readFileSync } = require('node:fs');
const { Kafka } = require('kafkajs');

const [servers, mechanism] = process.argv.slice(2);
const ssl = { ca: readFileSync('ca.pem'), cert: readFileSync('alice.pem'), key: readFileSync('alice.key') };
const sasl = { mechanism, username: 'alice', password: 'secret', oauthBearerProvider: async () => ({ value: process.env.TOKEN }) };
const producer = new Kafka({ brokers: [servers], ssl, sasl: mechanism === 'MTLS' ? undefined : sasl }).producer();
producer
  .connect()
  .then(() => producer.send({ topic: 'events', messages: [{ value: `kafkajs ${mechanism}` }] }))
  .then(() => producer.disconnect());

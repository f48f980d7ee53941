// kafkajs: produces, and reads in groups (member.js). The command line is in ../README.md.
const { CompressionCodecs, CompressionTypes, Kafka, logLevel } = require('kafkajs')
const snappy = require('kafkajs-snappy')
const lz4 = require('lz4-napi')
const zstd = require('@bokuweb/zstd-wasm')
const { consume, member } = require('./member')
const { PARTITIONS, Records, Digest } = require('./records')

const BATCH = 5000
const TYPES = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.Snappy,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD,
}

// kafkajs itself knows only gzip.
CompressionCodecs[CompressionTypes.Snappy] = snappy
CompressionCodecs[CompressionTypes.LZ4] = () => ({ compress: encoder => lz4.compressFrame(encoder.buffer), decompress: lz4.decompressFrame })
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: async encoder => Buffer.from(zstd.compress(encoder.buffer)),
  decompress: async buffer => Buffer.from(zstd.decompress(buffer)),
})

async function produce(kafka, topic, count, codec, seed) {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, allowAutoTopicCreation: false })
  await producer.connect()
  const records = new Records(seed)
  const digest = new Digest()
  for (let from = 0; from < count; from += BATCH) {
    const messages = []
    for (let index = from; index < Math.min(from + BATCH, count); index++) {
      const record = records.record(index)
      const partition = index % PARTITIONS
      messages.push({ partition, key: record.key, value: record.value, headers: Object.fromEntries(record.headers) })
      digest.add(partition, Math.floor(index / PARTITIONS), record)
    }
    await producer.send({ topic, messages, acks: -1, compression: TYPES[codec] })
  }
  await producer.disconnect()
  console.log(String(digest))
}

async function main(verb, bootstrap, topic, ...args) {
  await zstd.init()
  const kafka = new Kafka({ brokers: bootstrap.split(','), clientId: 'kafkajs', logLevel: logLevel.ERROR })
  if (verb === 'produce') await produce(kafka, topic, Number(args[0]), args[1], Number(args[2]))
  else if (verb === 'consume') await consume(kafka, topic, Number(args[0]))
  else if (verb === 'member') await member(kafka, topic, ...args)
  else throw new Error(`no verb ${verb}`)
}

main(...process.argv.slice(2)).then(
  () => process.exit(0),
  error => {
    console.error(error)
    process.exit(1)
  },
)

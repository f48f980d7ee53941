// kafkajs in groups, the only way in which it reads: all of a topic, or as one member among others until it is told to leave.
const { writeSync } = require('fs')
const { PartitionAssigners } = require('kafkajs')
const { PARTITIONS, Digest } = require('./records')

const STALLED_MS = 60000
const SESSION = { sessionTimeout: 6000, heartbeatInterval: 1000, maxWaitTimeInMs: 200, retry: { initialRetryTime: 100, maxRetryTime: 1000, retries: 60 } }

// Under the name that the other clients know, so that it can be in one group with them: who leads it decides, and any assignment will do.
const range = context => ({ ...PartitionAssigners.roundRobin(context), name: 'range' })

async function consume(kafka, topic, count) {
  const admin = kafka.admin()
  await admin.connect()
  const total = (await admin.fetchTopicOffsets(topic)).reduce((sum, one) => sum + Number(one.high), 0)
  await admin.disconnect()
  const consumer = kafka.consumer({ groupId: `${topic}-kafkajs`, ...SESSION })
  const digest = new Digest()
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise((resolve, reject) => {
    let stall
    const wait = () => {
      clearTimeout(stall)
      stall = setTimeout(() => reject(new Error(`no record for ${STALLED_MS} ms after ${digest.count}`)), STALLED_MS)
    }
    const eachBatch = async ({ batch }) => {
      wait()
      for (const { offset, key, value, headers } of batch.messages) digest.add(batch.partition, offset, { key, value, headers: Object.entries(headers) })
      if (digest.count >= total) {
        clearTimeout(stall)
        resolve()
      }
    }
    wait()
    consumer.run({ eachBatch }).catch(reject)
  })
  await consumer.disconnect()
  console.log(String(digest))
  if (digest.count !== count) throw new Error(`${digest.count} records instead of ${count}`)
}

async function member(kafka, topic, group, name) {
  const say = (...words) => writeSync(1, `${name} ${words.join(' ')}\n`)
  const consumer = kafka.consumer({ groupId: group, partitionAssigners: [range], ...SESSION })
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => say('assigned', ...(payload.memberAssignment[topic] || [])))
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const left = new Promise(resolve => process.on('SIGTERM', resolve))
  await consumer.run({
    autoCommit: false,
    partitionsConsumedConcurrently: PARTITIONS,
    eachBatch: async ({ batch: { partition, messages }, commitOffsetsIfNecessary }) => {
      const last = messages[messages.length - 1].offset
      const offset = String(Number(last) + 1)
      say('read', partition, messages[0].offset, last)
      // A killed node may have stored the commit without answering. If this handler failed then, kafkajs would deliver the batch again.
      for (;;) {
        try {
          await commitOffsetsIfNecessary({ topics: [{ topic, partitions: [{ partition, offset }] }] })
          break
        } catch (error) {
          if (!error.retriable) throw error
          await new Promise(resolve => setTimeout(resolve, 100))
        }
      }
      say('committed', partition, offset)
    },
  })
  await left
  await consumer.disconnect()
}

module.exports = { consume, member }

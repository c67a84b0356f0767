// kafkajs and @platformatic/kafka behind the protocol of protocol.py: node client.js LIBRARY DIRECTORY BOOTSTRAP SETTING..
'use strict';

const { readFileSync } = require('node:fs');
const { createRequire } = require('node:module');
const readline = require('node:readline');
const { inspect } = require('node:util');

const [libraryName, directory, bootstrap, ...given] = process.argv.slice(2);
const modules = createRequire(directory + '/');
const brokers = bootstrap.split(',');
const settings = Object.fromEntries(given.map(word => word.split(/=(.*)/)));
const file = name => settings[name] && readFileSync(settings[name]);
const tls = settings['ssl.ca.location'] && { ca: file('ssl.ca.location'), cert: file('ssl.certificate.location'), key: file('ssl.key.location') };
const sasl = settings['sasl.mechanism'] && { mechanism: settings['sasl.mechanism'], username: settings['sasl.username'], password: settings['sasl.password'] };

const report = (...words) => console.log(words.join(' ').replaceAll('\n', ' '));
const describe = error => [error.message, ...[error.cause, error.errors?.at(-1)].filter(Boolean).map(describe)].join(': ');

async function commitOrAbort(transaction, request) {
  try {
    await transaction.send(request);
    await transaction.commit();
  } catch (error) {
    await transaction.abort().catch(abortError => console.error(abortError));
    throw error;
  }
}

// In both libraries, `producer` returns a function that sends records, and `consume` is rejected when the consumer stops.
function kafkajs() {
  const { Kafka, logLevel } = modules('kafkajs');
  const client = clientId => new Kafka({
    clientId, brokers, ssl: tls, sasl, logLevel: logLevel.WARN, logCreator: () => entry => console.error(JSON.stringify(entry)),
  });
  return {
    async producer(name, topic, transactional) {
      const producer = client(name).producer({ idempotent: true, maxInFlightRequests: 1, ...(transactional && { transactionalId: name }) });
      await producer.connect();
      return async messages => (transactional ? commitOrAbort(await producer.transaction(), { topic, messages }) : producer.send({ topic, messages }));
    },
    async consume(name, topics) {
      const consumer = client(name).consumer({ groupId: name, rackId: settings['client.rack'] });
      await consumer.connect();
      await consumer.subscribe({ topics, fromBeginning: true });
      await new Promise((_, reject) => {
        consumer.on(consumer.events.CRASH, ({ payload }) => (payload.restart ? report('error', name, describe(payload.error)) : reject(payload.error)));
        consumer.run({ eachMessage: async ({ partition, message }) => report('read', name, partition, message.offset, message.value) }).catch(reject);
      });
    },
  };
}

function platformatic() {
  const { Consumer, Producer } = modules('@platformatic/kafka');
  const connection = { bootstrapBrokers: brokers, ...(tls && { tls }), ...(sasl && { sasl }) };
  return {
    async producer(name, topic, transactional) {
      const producer = new Producer({ clientId: name, ...connection, idempotent: true, ...(transactional && { transactionalId: name }) });
      return async records => {
        const request = { messages: records.map(record => ({ topic, ...record })) };
        return transactional ? commitOrAbort(await producer.beginTransaction(), request) : producer.send(request);
      };
    },
    async consume(name, topics) {
      const consumer = new Consumer({ clientId: name, groupId: name, ...connection });
      consumer.on('error', error => report('error', name, describe(error)));
      for await (const message of await consumer.consume({ topics, mode: 'committed', fallbackMode: 'earliest' })) {
        report('read', name, message.partition, message.offset, message.value);
      }
      throw new Error('the stream ended');
    },
  };
}

// Both read only committed records by default.
const library = { kafkajs, platformatic }[libraryName]();
// By producer, a promise of its send function, which is fulfilled when its earlier sends have ended.
const producers = new Map();

function parseRecord(word) {
  const [id, , key, value] = word.split(',');
  return { id, message: { key: key ? Buffer.from(key) : undefined, value: value ? Buffer.from(value) : null } };
}

async function sendInTurn(name, records) {
  const send = await producers.get(name);
  try {
    if (records.length) await send(records.map(record => record.message));
    for (const { id } of records) report('acked', name, id, -1);
  } catch (error) {
    for (const { id } of records) report('failed', name, id, describe(error));
  }
  return send;
}

readline.createInterface({ input: process.stdin }).on('close', () => process.exit(0)).on('line', line => {
  const [command, name, ...words] = line.split(' ');
  const stopped = error => { console.error(inspect(error, { depth: 9 })); report('stopped', name, describe(error)); return new Promise(() => {}); };
  if (command === 'send') producers.set(name, sendInTurn(name, words.map(parseRecord)));
  else if (command === 'consumer' || command === 'committed') library.consume(name, words[0].split(',')).catch(stopped);
  else producers.set(name, library.producer(name, words[0], command === 'transactional').catch(stopped));
});

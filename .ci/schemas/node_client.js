// Serves the requests of clients.py with @kafkajs/confluent-schema-registry.
const readline = require('node:readline')
const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')

async function serve({ url, subject, schema, reference, value, data }) {
  const registry = new SchemaRegistry({ host: url })
  if (data) {
    return { value: await registry.decode(Buffer.from(data, 'base64')) }
  }
  const type = schema.schemaType
  await registry.register({ type, schema: reference }, { subject: schema.references[0].subject })
  const { id } = await registry.register({ type, schema: schema.schema, references: schema.references }, { subject })
  return { data: (await registry.encode(id, value)).toString('base64') }
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    // The client reports a failed connection with the status 400.
    const failure = error => ({ error: String(error), status: error.status === 400 ? 0 : error.status ?? -1 })
    console.log(JSON.stringify(await serve(JSON.parse(line)).catch(failure)))
  }
}

main()

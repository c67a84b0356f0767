# The 15 KB batches of default-batches, from four producers.
name: medium-batches
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 2
durationSeconds: 10
saturate:
  connectionsPerBroker: 4
  requestsInFlight: 5
  partitionsPerRequest: 4
  recordsPerBatch: 15

# Requests shaped like the Java producer's defaults: 16 KiB batches, five requests in flight, one connection per broker.
name: default-batches
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 2
durationSeconds: 10
saturate:
  connectionsPerBroker: 1
  requestsInFlight: 5
  partitionsPerRequest: 4
  recordsPerBatch: 15

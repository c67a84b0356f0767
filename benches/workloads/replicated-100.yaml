# One record per batch and many partitions per request, without idempotence.
name: replicated-100
brokers: 3
partitionsPerTopic: 100
messageSize: 1024
warmupSeconds: 2
durationSeconds: 5
saturate:
  connectionsPerBroker: 4
  requestsInFlight: 5
  partitionsPerRequest: 100

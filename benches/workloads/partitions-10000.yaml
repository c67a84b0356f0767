# One record per batch and many partitions per request, without idempotence.
name: partitions-10000
brokers: 1
topics: 10 # Kafka refuses to create 10,000 partitions in one request
partitionsPerTopic: 1000
messageSize: 1024
warmupSeconds: 2
durationSeconds: 5
saturate:
  connectionsPerBroker: 4
  requestsInFlight: 5
  partitionsPerRequest: 250

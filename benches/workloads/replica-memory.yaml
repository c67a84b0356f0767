# The memory that a replica keeps after 10,000 appends.
name: replica-memory
brokers: 1
partitionsPerTopic: 300
messageSize: 100
warmupSeconds: 10 # fills the caches that all replicas share
durationSeconds: 12 # idle before each sample, while the allocator returns freed pages
memoryAfterBatches: 10000
saturate:
  connectionsPerBroker: 4
  requestsInFlight: 5
  partitionsPerRequest: 100

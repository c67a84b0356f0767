# default-batches, for long enough that the page cache stops hiding the disk. Can write tens of GB.
name: default-batches-60s
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 2
durationSeconds: 60
saturate:
  connectionsPerBroker: 1
  requestsInFlight: 5
  partitionsPerRequest: 4
  recordsPerBatch: 15

# Long enough for the page cache to stop hiding the disk. Writes tens of GB.
name: large-batches
brokers: 1
partitionsPerTopic: 8
messageSize: 1024
warmupSeconds: 2
durationSeconds: 60
saturate:
  connectionsPerBroker: 4
  requestsInFlight: 5
  partitionsPerRequest: 1
  recordsPerBatch: 500

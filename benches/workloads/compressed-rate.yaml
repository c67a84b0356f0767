# The highest rate at which a consumer keeps up with one producer of compressed batches.
name: compressed-rate
brokers: 3
partitionsPerTopic: 12
messageSize: 300
jsonEvents: true
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 1
  readers: 1
  keyed: false
  compression: lz4
  lagMax: 50000

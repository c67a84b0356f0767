# One producer sends JSON events in compressed batches of 16 KiB, while a consumer reads them.
name: compressed-1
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
  rate: 50000

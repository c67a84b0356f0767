# The load of compressed-1 from twenty producers. Each needs 21 ms to fill a batch, so they linger longer.
name: compressed-20
brokers: 3
partitionsPerTopic: 12
messageSize: 300
jsonEvents: true
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 20
  readers: 1
  keyed: false
  compression: lz4
  rate: 50000
  lingerMs: 30

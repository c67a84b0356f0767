# compressed-20 with TLS, SCRAM and ACLs.
name: compressed-secured
brokers: 3
partitionsPerTopic: 12
messageSize: 300
jsonEvents: true
warmupSeconds: 0.5
durationSeconds: 5
secured: true
stream:
  producers: 20
  readers: 1
  keyed: false
  compression: lz4
  rate: 50000
  lingerMs: 30

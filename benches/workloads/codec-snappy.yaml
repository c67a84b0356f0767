# One producer sends snappy batches of 16 KiB to one partition at full speed, without a consumer.
name: codec-snappy
brokers: 3
partitionsPerTopic: 1
messageSize: 300
jsonEvents: true
warmupSeconds: 0.5
durationSeconds: 3
stream:
  producers: 1
  readers: 0
  keyed: false
  compression: snappy

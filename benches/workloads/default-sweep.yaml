# p99 against load for a librdkafka producer with its defaults. Records have no keys, so batches grow with the rate.
name: default-sweep
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 2
durationSeconds: 5
sweep:
  startRate: 5000
  p99LimitMs: 100

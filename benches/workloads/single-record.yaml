# Latency of unbatched records on a lightly loaded broker.
name: single-record
brokers: 1
partitionsPerTopic: 1
messageSize: 100
warmupSeconds: 2
durationSeconds: 5
producerRate: 1000
producerConfig:
  linger.ms: 0

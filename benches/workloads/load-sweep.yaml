# The highest rate of keyed records that librdkafka delivers with a p99 under 100 ms.
name: load-sweep
brokers: 3
partitionsPerTopic: 300
messageSize: 1024
keyDistributor: RANDOM_NANO
warmupSeconds: 2
durationSeconds: 5
producerConfig:
  linger.ms: 5
sweep:
  startRate: 1000
  p99LimitMs: 100

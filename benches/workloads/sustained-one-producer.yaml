# sustained-latency from one producer, whose fewer batches leave three brokers on a small machine some idle CPU.
name: sustained-one-producer
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 5
durationSeconds: 300
topicConfig:
  segment.bytes: 67108864
  retention.bytes: 67108864
stream:
  producers: 1
  readers: 1
rateOf:
  workload: sustained-rate
  share: 0.25

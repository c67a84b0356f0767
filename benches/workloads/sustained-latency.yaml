# Tail latency at a quarter of the first system's sustained rate.
name: sustained-latency
brokers: 3
partitionsPerTopic: 12
messageSize: 1024
warmupSeconds: 5
durationSeconds: 300
topicConfig:
  segment.bytes: 67108864
  retention.bytes: 67108864
stream:
  producers: 4
  readers: 1
rateOf:
  workload: sustained-rate
  share: 0.25

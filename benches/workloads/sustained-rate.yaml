# The highest rate at which a consumer keeps up with four producers, while retention deletes segments.
name: sustained-rate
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
  lagMax: 50000

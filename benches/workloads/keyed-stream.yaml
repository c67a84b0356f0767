# Four producers write keyed records as fast as they can, while a consumer reads them.
name: keyed-stream
brokers: 3
partitionsPerTopic: 100
messageSize: 1024
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 4
  readers: 1

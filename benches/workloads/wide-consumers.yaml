# The CPU cost of consumers whose partitions are mostly idle, with fetch sessions as in Java and franz-go.
name: wide-consumers
brokers: 3
partitionsPerTopic: 1500
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 1
  readers: 4
  rate: 100

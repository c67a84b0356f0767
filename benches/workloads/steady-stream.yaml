# The CPU cost of a moderate stream, in which most batches hold one record.
name: steady-stream
brokers: 3
partitionsPerTopic: 30
messageSize: 1024
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 8
  readers: 1
  rate: 4000

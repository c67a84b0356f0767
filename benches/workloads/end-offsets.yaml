# The CPU cost of listing the end offsets of all partitions, as a lag monitor does.
name: end-offsets
brokers: 3
partitionsPerTopic: 1500
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
repeat:
  operation: endOffsets
  clients: 2

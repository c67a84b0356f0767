# The CPU cost of a Metadata request for all topics.
name: metadata
brokers: 3
partitionsPerTopic: 1500
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
repeat:
  operation: metadata
  clients: 2

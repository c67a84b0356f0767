# 60 groups that each commit the offsets of all partitions, one request after another.
name: commits
brokers: 3
partitionsPerTopic: 12
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
repeat:
  operation: commit
  clients: 60

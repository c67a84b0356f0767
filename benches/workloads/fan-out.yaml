# The CPU cost of delivering each record to 40 consumers.
name: fan-out
brokers: 3
partitionsPerTopic: 12
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 1
  readers: 40
  rate: 100

# 40 producers that each commit transactions of four keyed records, one after another.
name: transactions
brokers: 3
partitionsPerTopic: 12
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
repeat:
  operation: transaction
  clients: 40

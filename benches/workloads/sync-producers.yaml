# 200 producers that each wait for a record's acknowledgement before sending the next.
name: sync-producers
brokers: 1
partitionsPerTopic: 12
messageSize: 200
warmupSeconds: 2
durationSeconds: 5
saturate:
  connectionsPerBroker: 200
  requestsInFlight: 1
  partitionsPerRequest: 1

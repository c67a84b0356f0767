# A light producer's latency, alone and while another topic takes large batches at full speed.
name: beside-bulk
brokers: 3
partitionsPerTopic: 3
messageSize: 100
warmupSeconds: 2
durationSeconds: 10
producerRate: 200
producerConfig:
  linger.ms: 0
bulkLoad:
  partitions: 9
  messageSize: 1024
  saturate:
    connectionsPerBroker: 4
    requestsInFlight: 5
    partitionsPerRequest: 1
    recordsPerBatch: 500

# Kafka's ProducerPerformance sends two million JSON events at full speed, with lz4 and the Java producer's defaults.
name: compressed-java
brokers: 3
partitionsPerTopic: 12
messageSize: 300
jsonEvents: true
warmupSeconds: 0
durationSeconds: 5
producerPerformance:
  rate: 400000
  throttle: false
  compression: lz4

# With wide-consumers-1000, shows how the cost of a fetch grows with idle partitions.
name: wide-consumers-10000
brokers: 3
topics: 10 # Kafka refuses to create 10,000 partitions in one request
partitionsPerTopic: 1000
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 1
  readers: 4
  rate: 100

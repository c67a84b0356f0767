# wide-consumers without fetch sessions, as in librdkafka: every request names every partition.
name: wide-consumers-no-sessions
brokers: 3
partitionsPerTopic: 1500
messageSize: 200
warmupSeconds: 0.5
durationSeconds: 5
stream:
  producers: 1
  readers: 4
  rate: 100
  fetchSessions: false

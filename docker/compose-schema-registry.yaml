# Adds the schema registry to compose.yaml. See README.md for usage.
#
# Each broker has the same port in its container and on this machine, so that logctl finds it from both.
services:
  kafka-1:
    environment:
      LOGD_SCHEMA_REGISTRY__LISTEN: 0.0.0.0:8081
    ports: ["127.0.0.1:8081:8081"]
  kafka-2:
    environment:
      LOGD_SCHEMA_REGISTRY__LISTEN: 0.0.0.0:8082
    ports: ["127.0.0.1:8082:8082"]
  kafka-3:
    environment:
      LOGD_SCHEMA_REGISTRY__LISTEN: 0.0.0.0:8083
    ports: ["127.0.0.1:8083:8083"]

# Three brokers and three dedicated controllers, which become witnesses.
x-settings: &settings
  LOGD_COMPAT__KAFKA_ENVIRONMENT: "true"
  KAFKA_CONTROLLER_QUORUM_VOTERS: 101@controller-1:9093,102@controller-2:9093,103@controller-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_NUM_PARTITIONS: 3
  KAFKA_LOG_RETENTION_MS: 259200000
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT

services:
  controller-1:
    image: logd
    volumes: ["controller-1:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: controller
      KAFKA_NODE_ID: 101
      KAFKA_LISTENERS: CONTROLLER://:9093
  controller-2:
    image: logd
    volumes: ["controller-2:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: controller
      KAFKA_NODE_ID: 102
      KAFKA_LISTENERS: CONTROLLER://:9093
  controller-3:
    image: logd
    volumes: ["controller-3:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: controller
      KAFKA_NODE_ID: 103
      KAFKA_LISTENERS: CONTROLLER://:9093
  kafka-1:
    image: logd
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["kafka-1:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: broker
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-1:9092,EXTERNAL://localhost:19092
  kafka-2:
    image: logd
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["kafka-2:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: broker
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:29092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-2:9092,EXTERNAL://localhost:29092
  kafka-3:
    image: logd
    ports: ["127.0.0.1:39092:39092"]
    volumes: ["kafka-3:/var/lib/logd"]
    environment:
      <<: *settings
      KAFKA_PROCESS_ROLES: broker
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:39092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-3:9092,EXTERNAL://localhost:39092

volumes:
  controller-1:
  controller-2:
  controller-3:
  kafka-1:
  kafka-2:
  kafka-3:

# Three nodes with PKCS#12 stores and ACLs: mTLS inside, SASL_SSL outside. Set STORE_PASSWORD and ALICE_PASSWORD.
# secrets/keystore.p12 has a certificate for CN=kafka with the names kafka-1, kafka-2, kafka-3 and localhost, for both
# server and client authentication. secrets/truststore.p12 has its CA. User 65532 must be able to read both.
x-settings: &settings
  LOGD_COMPAT__KAFKA_ENVIRONMENT: "true"
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_NUM_PARTITIONS: 3
  KAFKA_LOG_RETENTION_MS: 259200000
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SSL,EXTERNAL:SASL_SSL,CONTROLLER:SSL
  KAFKA_SSL_KEYSTORE_TYPE: PKCS12
  KAFKA_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/keystore.p12
  KAFKA_SSL_KEYSTORE_PASSWORD: ${STORE_PASSWORD:?}
  KAFKA_SSL_TRUSTSTORE_TYPE: PKCS12
  KAFKA_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/truststore.p12
  KAFKA_SSL_TRUSTSTORE_PASSWORD: ${STORE_PASSWORD:?}
  KAFKA_SSL_CLIENT_AUTH: required
  KAFKA_SSL_PRINCIPAL_MAPPING_RULES: RULE:^CN=([^,]*).*/$$1/,DEFAULT
  KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
  KAFKA_LISTENER_NAME_EXTERNAL_PLAIN_SASL_JAAS_CONFIG: |
    org.apache.kafka.common.security.plain.PlainLoginModule required \
      user_alice="${ALICE_PASSWORD:?}";
  KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  KAFKA_SUPER_USERS: User:kafka;User:alice

services:
  kafka-1:
    image: logd
    stop_grace_period: 45s
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["kafka-1:/var/lib/logd", "./secrets:/etc/kafka/secrets:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:19092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-1:9092,EXTERNAL://localhost:19092
  kafka-2:
    image: logd
    stop_grace_period: 45s
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["kafka-2:/var/lib/logd", "./secrets:/etc/kafka/secrets:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-2:9092,EXTERNAL://localhost:29092
  kafka-3:
    image: logd
    stop_grace_period: 45s
    ports: ["127.0.0.1:39092:39092"]
    volumes: ["kafka-3:/var/lib/logd", "./secrets:/etc/kafka/secrets:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: INTERNAL://:9092,EXTERNAL://:39092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka-3:9092,EXTERNAL://localhost:39092

volumes:
  kafka-1:
  kafka-2:
  kafka-3:

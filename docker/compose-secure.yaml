# Three secured brokers: TLS, with mTLS or SASL/SCRAM authentication. See README.md for usage.
name: logd-secure

x-broker: &broker
  image: logd
  pull_policy: never
  restart: unless-stopped
  # A graceful shutdown can take 30 seconds.
  stop_grace_period: 45s

x-settings: &settings
  LOGD_NODE__SEEDS: kafka-1:9645,kafka-2:9645,kafka-3:9645
  # Overrides the image's default, so that a broker with an unsecured listener refuses to start.
  LOGD_NODE__INSECURE: "false"
  LOGD_AUTH__MECHANISMS: SCRAM-SHA-512,SCRAM-SHA-256
  LOGD_AUTH__SUPER_USERS: User:CN=admin
  # For logctl in these containers.
  LOGCTL_TLS: /pki/admin
  LOGCTL_BROKERS: kafka-1:9092,kafka-2:9092,kafka-3:9092

services:
  kafka-1:
    <<: *broker
    # Only one service builds the image: parallel builds of one tag can fail with "already exists".
    build: { context: .., dockerfile: docker/Dockerfile }
    hostname: kafka-1
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-1:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-1:9092,outside=0.0.0.0:19092/localhost:19092
      LOGD_TLS__CERT_FILE: /pki/kafka-1/tls.crt
      LOGD_TLS__KEY_FILE: /pki/kafka-1/tls.key
      LOGD_TLS__CA_FILE: /pki/kafka-1/ca.crt
    ports: ["19092:19092"]
    volumes: ["kafka-1:/var/lib/logd", "pki:/pki:ro"]
  kafka-2:
    <<: *broker
    hostname: kafka-2
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-2:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-2:9092,outside=0.0.0.0:29092/localhost:29092
      LOGD_TLS__CERT_FILE: /pki/kafka-2/tls.crt
      LOGD_TLS__KEY_FILE: /pki/kafka-2/tls.key
      LOGD_TLS__CA_FILE: /pki/kafka-2/ca.crt
    ports: ["29092:29092"]
    volumes: ["kafka-2:/var/lib/logd", "pki:/pki:ro"]
  kafka-3:
    <<: *broker
    hostname: kafka-3
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-3:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-3:9092,outside=0.0.0.0:39092/localhost:39092
      LOGD_TLS__CERT_FILE: /pki/kafka-3/tls.crt
      LOGD_TLS__KEY_FILE: /pki/kafka-3/tls.key
      LOGD_TLS__CA_FILE: /pki/kafka-3/ca.crt
    ports: ["39092:39092"]
    volumes: ["kafka-3:/var/lib/logd", "pki:/pki:ro"]

  # Issues the certificates before the brokers start. A volume mounted at /var/lib/logd is owned by the image's user.
  ca:
    image: logd
    pull_policy: never
    profiles: [ca]
    entrypoint: ["/usr/local/bin/logctl", "ca"]
    working_dir: /var/lib/logd
    volumes: ["pki:/var/lib/logd"]
    healthcheck: { disable: true }

volumes:
  kafka-1:
  kafka-2:
  kafka-3:
  pki:

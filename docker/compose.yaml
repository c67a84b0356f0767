# Three brokers, Prometheus and Grafana. See README.md for usage.
name: logd

x-broker: &broker
  image: logd
  pull_policy: never
  restart: unless-stopped
  # A graceful shutdown can take 30 seconds.
  stop_grace_period: 45s

x-settings: &settings
  # The same on each, for simplicity: a broker may leave itself out.
  LOGD_NODE__SEEDS: kafka-1:9645,kafka-2:9645,kafka-3:9645
  # On the admin port. Like the Kafka listeners, it needs no login and allows everything.
  LOGD_CONSOLE__ENABLE: "true"

services:
  # Each broker has a listener for containers, which know it by its name, and one for this machine. Published
  # on loopback only: clients are not authenticated.
  kafka-1:
    <<: *broker
    # Only one service builds the image: parallel builds of one tag can fail with "already exists".
    build: { context: .., dockerfile: docker/Dockerfile }
    hostname: kafka-1
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-1:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-1:9092,outside=0.0.0.0:19092/localhost:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19644:9644"]
    volumes: ["kafka-1:/var/lib/logd"]
  kafka-2:
    <<: *broker
    hostname: kafka-2
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-2:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-2:9092,outside=0.0.0.0:29092/localhost:29092
    ports: ["127.0.0.1:29092:29092", "127.0.0.1:19654:9644"]
    volumes: ["kafka-2:/var/lib/logd"]
  kafka-3:
    <<: *broker
    hostname: kafka-3
    environment:
      <<: *settings
      LOGD_RPC__ADVERTISE: kafka-3:9645
      LOGD_KAFKA__LISTENERS: inside=0.0.0.0:9092/kafka-3:9092,outside=0.0.0.0:39092/localhost:39092
    ports: ["127.0.0.1:39092:39092", "127.0.0.1:19664:9644"]
    volumes: ["kafka-3:/var/lib/logd"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../grafana/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:9090/-/ready"]
      interval: 10s
      timeout: 5s
      retries: 6

  grafana:
    image: grafana/grafana:12.3.1
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      # Anonymous access is read-only; changes need admin/admin.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/overview.json
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    depends_on:
      prometheus: { condition: service_healthy }
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:3000/api/health"]
      interval: 10s
      timeout: 5s
      retries: 6

  # Sample load for the dashboard: docker compose up -d --no-deps load
  load:
    image: logd
    pull_policy: never
    profiles: [load]
    entrypoint: ["/usr/local/bin/logctl"]
    command: bench produce load --partitions 12 --rate 2000 --duration 1h
    environment:
      LOGCTL_BROKERS: kafka-1:9092,kafka-2:9092,kafka-3:9092
    healthcheck: { disable: true }
    depends_on:
      kafka-1: { condition: service_healthy }
      kafka-2: { condition: service_healthy }
      kafka-3: { condition: service_healthy }

volumes:
  kafka-1:
  kafka-2:
  kafka-3:
  prometheus:
  grafana:

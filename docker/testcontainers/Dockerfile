# logd for the Kafka modules of Testcontainers, which start a broker through a shell. For tests only.
# From the repository's root, once the image `logd` exists:
#   docker build -t logd-testcontainers docker/testcontainers

ARG LOGD_IMAGE=logd
# The modules' scripts need sh, bash, sleep, sed, cut and hostname.
ARG SHELL_IMAGE=debian:bookworm-slim

FROM $SHELL_IMAGE AS shell

FROM $LOGD_IMAGE
COPY --from=shell / /
COPY run /etc/kafka/docker/run
ENV PATH=/usr/local/bin:/usr/bin:/bin \
    LOGD_COMPAT__KAFKA_ENVIRONMENT=true

# The modules for Confluent's images edit and call these scripts. logd needs no formatting and no ZooKeeper, so most do nothing.
USER 0
RUN set -e; \
    mkdir -p /etc/confluent/docker; \
    cd /etc/confluent/docker; \
    for script in bash-config configure /usr/local/bin/kafka-storage /usr/local/bin/zookeeper-server-start; do \
        echo '#!/bin/sh' >$script; \
        chmod 755 $script; \
    done; \
    ln -s /etc/kafka/docker/run run; \
    ln -s /etc/kafka/docker/run launch; \
    chown 65532:65532 . configure
USER 65532:65532
WORKDIR /tmp
ENTRYPOINT []
CMD ["/etc/kafka/docker/run"]

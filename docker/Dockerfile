# A static binary, built in one stage, and an image with only that, its licenses and the public CA certificates. From the repository's root:
#   docker build --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) -f docker/Dockerfile -t logd .

FROM rust:1.100-slim-bookworm AS build
# make is for jemalloc, and Python for the license notices; the C compiler is there.
RUN apt-get update && apt-get install -y --no-install-recommends make python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    install -D -m 644 -t /out/usr/share/doc/logd LICENSE && \
    python3 docker/notices/assemble.py >/out/usr/share/doc/logd/THIRD-PARTY-NOTICES
# Shown by --version; the build context has no .git.
ARG SOURCE_COMMIT
# --target keeps crt-static away from procedural macros, which cannot be linked statically.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    target=$(rustc --version --verbose | sed -n 's/^host: //p') && \
    RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --locked --profile dist --target "$target" -p logd -p logd-client --bins && \
    install -D -t /out/usr/local/bin "target/$target/dist/logd" "target/$target/dist/logctl"
RUN install -D -m 644 -t /out/etc/ssl/certs /etc/ssl/certs/ca-certificates.crt
# Volumes take their owner from what the image has there.
RUN install -d -o 65532 -g 65532 /out/var/lib/logd

FROM scratch
COPY --from=build /out/ /
USER 65532:65532
# LOGD_NODE__INSECURE allows unauthenticated listeners: only the container network and published ports limit access.
# Once a listener requires a login, it opens no other port.
# The broker advertises localhost; set LOGD_KAFKA__LISTENERS for other addresses.
ENV PATH=/usr/local/bin \
    LOGD_COMPAT__CONTAINER_IMAGE=true \
    LOGD_NODE__DATA_DIR=/var/lib/logd \
    LOGD_NODE__INSECURE=true \
    LOGD_KAFKA__ADDR=0.0.0.0:9092 \
    LOGD_KAFKA__ADVERTISE=localhost:9092 \
    LOGD_ADMIN__ADDR=0.0.0.0:9644 \
    LOGD_RPC__ADDR=0.0.0.0:9645
VOLUME /var/lib/logd
EXPOSE 9092 9644 9645
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m --retries=3 CMD ["/usr/local/bin/logd", "healthcheck"]
ENTRYPOINT ["/usr/local/bin/logd"]

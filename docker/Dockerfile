# The Tidings image. Build it in the repository's root, with BuildKit (with an old Docker, set DOCKER_BUILDKIT=1):
#
#     docker build -f docker/Dockerfile -t tidings .
#
# cluster/release has built the program already, and passes it in with PROGRAM=packed.

ARG SWIFT=swift:6.3-bookworm
ARG BASE=debian:bookworm-slim
ARG PROGRAM=compiled

FROM ${SWIFT} AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends libcurl4-openssl-dev libnghttp2-dev libssl-dev pkg-config zlib1g-dev && rm -rf /var/lib/apt/lists/*
# Compiled modules stay in a cache between builds. The compiler detects changes by the files' times and inodes, so the script copies
# only files that differ. Then only changed modules and the modules that depend on them are compiled.
RUN --mount=type=bind,target=/source --mount=type=cache,id=tidings-build,target=/build,sharing=locked \
    /source/docker/refresh /source /build Package.swift Sources Tests \
 && cd /build && swift build -c release --product tidings --static-swift-stdlib \
 && mkdir -p /program/bin && strip --strip-debug -o /program/bin/tidings .build/release/tidings

FROM scratch AS packed
COPY program /program

FROM ${PROGRAM} AS program

FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libcurl4 libnghttp2-14 libssl3 libstdc++6 zlib1g && rm -rf /var/lib/apt/lists/* \
 && useradd --uid 7400 --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin tidings \
 && install -d -o tidings -g tidings -m 0700 /var/lib/tidings
COPY --from=program /program /usr/local
LABEL org.opencontainers.image.title="Tidings" \
      org.opencontainers.image.description="A publish/subscribe server with a durable log: subscribers resume without gaps or duplicates" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.base.name="debian:bookworm-slim"
# Loopback in a container cannot be reached from outside, so the node listens on all addresses. It therefore does not start until you
# configure access (--auth).
ENV TIDINGS_HTTP=0.0.0.0:8080 TIDINGS_MQTT=0.0.0.0:1883 TIDINGS_REDIS=0.0.0.0:6379 TIDINGS_DATA=/var/lib/tidings
USER tidings
WORKDIR /var/lib/tidings
EXPOSE 8080 1883 6379 7400/tcp 7400/udp
STOPSIGNAL SIGTERM
# This checks http://127.0.0.1:8080, or the address in TIDINGS_URL.
HEALTHCHECK --interval=3s --timeout=3s --start-period=30s --retries=3 CMD ["tidings", "status", "--ready"]
ENTRYPOINT ["tidings"]
CMD ["serve"]

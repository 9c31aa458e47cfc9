# The Tidings image. Build it in the repository's root:
#
#     docker build -f docker/Dockerfile -t tidings .
#
# It uses no feature of BuildKit, which the Docker of Debian 12 does not turn on.
# cluster/maintainers/release has built the program already, and passes it in with PROGRAM=packed.

ARG SWIFT=swift:6.3-bookworm
ARG BASE=debian:bookworm-slim
ARG PROGRAM=compiled

FROM ${SWIFT} AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends libcurl4-openssl-dev libisal-dev libmimalloc2.0 libnghttp2-dev libpq-dev libssl-dev pkg-config zlib1g-dev && rm -rf /var/lib/apt/lists/*
COPY . /build
# The compiler is a fifth faster with this allocator, as in cluster/lib.sh.
RUN cd /build && LD_PRELOAD=libmimalloc.so.2 MIMALLOC_LARGE_OS_PAGES=1 \
    swift build -c release -debug-info-format none --product tidings --static-swift-stdlib \
 && mkdir -p /program/bin && strip --strip-debug -o /program/bin/tidings .build/release/tidings && rm -rf .build

# Without BuildKit, unused stages run too. So this one must not fail if there is no folder `program`.
FROM scratch AS packed
COPY . /

FROM ${PROGRAM} AS program

FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libcurl4 libisal2 libnghttp2-14 libpq5 libssl3 libstdc++6 zlib1g && rm -rf /var/lib/apt/lists/* \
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

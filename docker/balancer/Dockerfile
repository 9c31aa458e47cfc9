# HAProxy from Debian, configured for the cluster of compose.yaml.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends haproxy openssl && rm -rf /var/lib/apt/lists/*
COPY haproxy.cfg new-edges.lua lost-edges.lua start /etc/haproxy/
# A fixed number, because the certificate belongs to this user.
USER 7401:7401
EXPOSE 8080 1883 6379
# With the default signal, USR1, HAProxy would wait until the last stream ends.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=3s --timeout=3s --start-period=30s --retries=3 CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9999 && echo 'show stat' >&3 && grep -q '^edges,BACKEND,.*,UP,' <&3"]
ENTRYPOINT ["/etc/haproxy/start"]

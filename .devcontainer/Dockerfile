# What cluster/up and the short run of Tests/run need, on amd64 and arm64. docs/internals/contributing.md explains how to use it.
FROM swift:6.3-bookworm
COPY packages /tmp/packages
RUN apt-get update && apt-get install -y --no-install-recommends \
    libisal-dev zlib1g-dev libssl-dev libnghttp2-dev libcurl4-openssl-dev libpq-dev pkg-config libmimalloc2.0 curl \
    $(sed -n '/^# For the short run:/,/^#/{/^#/!p}' /tmp/packages)
# The clone belongs to the user of the host.
RUN git config --system safe.directory '*'

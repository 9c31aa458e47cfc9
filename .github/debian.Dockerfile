# What Tests/search, Tests/check and Tests/gate need and do not install themselves.
FROM swift:6.3.1-bookworm
COPY --from=mambaorg/micromamba:2.3.2 /bin/micromamba /usr/local/bin/
COPY --from=docker:28.2.2-cli /usr/local/bin/docker /usr/local/bin/
COPY --from=docker:28.2.2-cli /usr/local/libexec/docker/cli-plugins /usr/local/libexec/docker/cli-plugins
# The clone belongs to the runner's user.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates python3 && git config --system safe.directory '*'

# An image with the command `raftcache`. Build it in a clone of the repository:
#   docker build --file docs/deployment/Dockerfile --tag raftcache:2.0.0 .
# It runs one node by default. With a password in RAFTCACHE_PASSWORD, this runs a whole cluster:
#   docker run --env RAFTCACHE_PASSWORD --publish 127.0.0.1:7479:7479 --publish 127.0.0.1:7480:7480
#     --volume cache:/data --workdir /data --stop-timeout 600 IMAGE up --foreground --plaintext
FROM python:3.12-slim

COPY pyproject.toml README.md LICENSE CHANGELOG.md bin/constraints.txt /source/
COPY raftcache /source/raftcache
COPY orchestrator /source/orchestrator
COPY docs /source/docs
RUN pip install --no-cache-dir --constraint /source/constraints.txt "/source[cluster]"

# New volumes at these paths belong to the user as well.
RUN useradd --uid 10001 --user-group --no-create-home raftcache \
    && install --directory --owner=raftcache --group=raftcache --mode=0700 /data /keys
USER 10001:10001
# There is no WORKDIR, because it would change the relative paths of existing nodes: `--data data`.

ENV RAFTCACHE_NODE_DATA=/data/node
ENV RAFTCACHE_NODE_HTTP=127.0.0.1:7490
# Clients, other nodes, and subscribers of events; then Redis and HTTP of a whole cluster.
EXPOSE 7400 7500 7600 7479 7480
# The check asks the gateway of a whole cluster, or else the node. It bypasses the proxy that Docker
# may set for all containers. Before Docker 25, the first check also waits for the interval.
# The start period allows for a long replay of the log, and ends with the first success.
HEALTHCHECK --interval=5s --retries=18 --start-period=3600s \
    CMD ["python", "-c", "import os, urllib.request as r; \
    route = '7480/readyz' if os.path.exists('.cluster') else '7490/livez'; \
    r.build_opener(r.ProxyHandler({})).open('http://127.0.0.1:' + route)"]

ENTRYPOINT ["raftcache"]
CMD ["node"]

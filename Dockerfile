# Image of a Gossipcar node. Build it with: docker build -t gossipcar:latest .
# The tag follows the releases of Python 3.15. Rebuild the image from time to time to get security fixes.
ARG PYTHON=python:3.15-slim

FROM ${PYTHON} AS build
WORKDIR /app
COPY requirements-image.txt /tmp/
# A node needs only the standard library, dnspython, and lupa for scripts. Of lupa's Lua versions, Redis has only 5.1.
RUN pip install --no-cache-dir --no-compile --disable-pip-version-check --root-user-action=ignore \
        --require-hashes --target=/app -r /tmp/requirements-image.txt \
 && rm /app/lupa/lua5[2-9].* /app/lupa/luajit*
COPY gossipcar.py ./
COPY gossip ./gossip
# Compile now, because the root file system may be read-only at run time. Python need not check the sources for changes.
# Set file modes, because those of a checkout depend on the umask and the node runs as another user.
RUN python -m compileall -q --invalidation-mode=unchecked-hash /app \
 && chmod -R u=rwX,go=rX /app

FROM ${PYTHON}
WORKDIR /app
COPY --from=build /app /app
# Remove pip and everything that could install it again. The imports compile the modules of the standard library that a
# node needs, because the base image has no compiled ones, and each start would compile them again.
# The command `gossipcar` is the same as `python gossipcar.py`.
RUN rm -rf /usr/local/bin/pip* /usr/local/lib/python3*/*-packages/* /usr/local/lib/python3*/ensurepip \
 && python -c 'import ctypes, dns.resolver, gossip.cli.run_node, gossip.frontends.memcached.connection' \
 && python -c 'import gossip.frontends.redis.connection, gossip.frontends.redis.scripts.interpreter' \
 && printf '#!/bin/sh\nexec python /app/gossipcar.py "$@"\n' > /usr/local/bin/gossipcar \
 && chmod 755 /usr/local/bin/gossipcar \
 && gossipcar --version

# PYTHONUNBUFFERED writes log lines at once. PYTHONDONTWRITEBYTECODE: the file system may be read-only.
# MALLOC_ARENA_MAX: with more arenas, the C library keeps more free memory.
# CLIENT_PORT: if a container can't open port 80, it should exit with an error instead of using port 8080.
ENV PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    MALLOC_ARENA_MAX=2 \
    CLIENT_PORT=80

# A number, so that Kubernetes can check that it isn't root. No user of the base image has it.
USER 65532:65532

# 80: clients, on the loopback interface only unless you set CLIENT_HOST. 46747: peers, health checks and metrics.
EXPOSE 80 46747

# For Docker. Kubernetes uses its own probes. It imports few modules, so that it starts quickly. With TLS between peers,
# health checks have a port of their own.
HEALTHCHECK --interval=10s --timeout=5s --start-period=15s --retries=3 \
    CMD ["python", "-c", "import socket; from os import environ as e; s = socket.create_connection(('127.0.0.1', int(e.get('HEALTH_PORT') or e.get('PEER_TLS_CERT') and 46748 or e.get('PEER_PORT') or 46747)), 4); s.sendall(b'GET /healthz HTTP/1.0\\r\\n\\r\\n'); raise SystemExit(b' 200 ' not in s.recv(99))"]

# Without a shell, so that Python receives SIGTERM.
ENTRYPOINT ["python", "/app/gossipcar.py"]

# A Cortex node: `docker build -t cortex .` See docs/guides/deploy.md.
# The stages system, libraries and package are the same in both Dockerfiles, so that the images share their layers.

# Any Debian 12 or later whose python3 is Python 3.14, with pip.
ARG BASE=python:3.14-slim-trixie

FROM $BASE AS system
# The local model needs onnxruntime, which has no build for Python 3.15.
RUN python3 -m pip --version | grep -qF '(python 3.14)' \
    || { echo "unsuitable BASE: its python3 must be Python 3.14 with pip, as in python:3.14-slim-trixie" >&2; exit 1; }
# Additional Debian packages, such as git for code memory.
ARG PACKAGES=""
# Python cannot cache bytecode on a read-only root, so every stage compiles what it adds.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ca-certificates tini tzdata $PACKAGES \
    && apt-get clean && rm -rf /var/lib/apt/lists/* \
    && python3 -m compileall -q -x '/tests?/|-packages/' "$(python3 -c 'import os; print(os.path.dirname(os.__file__))')" \
    && echo 'cortex:x:10001:10001::/data:/usr/sbin/nologin' >> /etc/passwd \
    && echo 'cortex:x:10001:' >> /etc/group \
    && install --directory --owner 10001 --group 10001 --mode 700 /data

FROM system AS libraries
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore PIP_PYTHON=/opt/cortex/bin/python
RUN python3 -m venv --without-pip /opt/cortex
WORKDIR /source
COPY pyproject.toml constraints.txt ./
# The base install and the `edge` extra, without the grammars and the large parts that Cortex never loads.
RUN python3 -c 'import tomllib; project = tomllib.load(open("pyproject.toml", "rb"))["project"]; \
        print(*project["dependencies"], *project["optional-dependencies"]["edge"], sep="\n")' > requirements.txt \
    && grep -v '^tree-sitter-' requirements.txt > libraries.txt \
    && python3 -m pip install --no-compile --constraint constraints.txt --requirement libraries.txt \
    && cd /opt/cortex/lib/python3*/site-packages \
    && rm -rf hf_xet numpy/tests numpy/*/tests onnxruntime/capi/libonnxruntime.so* \
        onnxruntime/quantization onnxruntime/tools onnxruntime/transformers \
    && python3 -m compileall -q --invalidation-mode unchecked-hash .

FROM libraries AS package
COPY pyproject.toml setup.py README.md LICENSE ./
COPY src src
RUN python3 -m pip install --no-compile --no-deps --no-warn-script-location --root /package . \
    && python3 -m compileall -q --invalidation-mode unchecked-hash -s /package -p / /package
# Any of english, multilingual and reranker, or none.
ARG MODELS=english
ARG HF_ENDPOINT
# Builds share this cache. `*` skips the hidden folders that hold unfinished downloads.
RUN --mount=type=cache,target=/models \
    export PYTHONPATH="$(echo /package/opt/cortex/lib/python3*/site-packages)" HF_HUB_DISABLE_XET=1 \
    && for model in $MODELS; do \
        CORTEX_EMBEDDER_FOLDER=/models/$model /package/opt/cortex/bin/cortex model pull $model \
        && mkdir -p /package/opt/cortex/models && cp -r /models/$model/* /package/opt/cortex/models || exit 1; \
    done \
    && chmod -R a+rX /package

FROM libraries AS extras
ARG EXTRAS="cluster otel postgres redis s3 timestamps"
COPY pyproject.toml ./
RUN python3 -c 'import sys, tomllib; extras = tomllib.load(open("pyproject.toml", "rb"))["project"]["optional-dependencies"]; \
        unknown = sorted(set(sys.argv[1:]) - set(extras)); unknown and sys.exit(f"unknown EXTRAS: {unknown}"); \
        print(*(line for name in sys.argv[1:] for line in extras[name]), sep="\n")' $EXTRAS >> requirements.txt \
    && python3 -m pip install --constraint constraints.txt --requirement requirements.txt
# A member of a cluster starts its own etcd, and etcdctl clears its alarms. They come from Debian 14, because the etcd of
# Debian 13 is out of date. Existing members must run 3.5.26 or a later 3.5 before they can move to 3.6.
ARG ETCD_SUITE=forky
RUN mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -v security | head -n 1) \
    && echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $ETCD_SUITE main" > etcd.list \
    && apt="apt-get -o Dir::Etc::SourceList=$PWD/etcd.list -o Dir::Etc::SourceParts=-" \
    && $apt update && $apt download etcd-server etcd-client \
    && for package in etcd-*.deb; do dpkg --extract "$package" etcd || exit 1; done \
    && cp etcd/usr/bin/etcd etcd/usr/bin/etcdctl /opt/cortex/bin/ && /opt/cortex/bin/etcd --version \
    && install -D --mode 644 etcd/usr/share/doc/etcd-server/copyright /opt/cortex/share/etcd/copyright

FROM system AS runtime
COPY --from=extras /opt/cortex /opt/cortex
# The members in docker-compose.yml share a volume here.
RUN install --directory --owner 10001 --group 10001 --mode 700 /secrets

FROM runtime
COPY --from=package /package/opt/cortex /opt/cortex
LABEL org.opencontainers.image.title="Cortex" org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/opt/cortex/bin:$PATH \
    TMPDIR=/data \
    HF_HUB_DISABLE_XET=1 \
    CORTEX_HOME=/data \
    CORTEX_PROJECT=default \
    CORTEX_RESIDENT=off \
    CORTEX_EMBEDDER_FOLDER=/opt/cortex/models \
    CORTEX_SERVE_HOST=0.0.0.0
USER 10001:10001
WORKDIR /data
VOLUME /data
EXPOSE 8484
# Bash uses a tenth of the memory that Python would. TLS is not verified, because the certificate is for the public name.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["bash", "-ec", "\
    host=${CORTEX_SERVE_HOST:-localhost} port=${CORTEX_SERVE_PORT:-8484}; \
    ask() { printf 'GET /health/ready HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n'; }; \
    if [[ $CORTEX_SERVE_TLS_CERT ]]; then exec 3< <(ask | openssl s_client -quiet -connect \"[$host]:$port\"); \
    else exec 3<>/dev/tcp/$host/$port; ask >&3; fi; \
    [[ $(cat <&3) == 'HTTP/1.'?' 200 '* ]]"]
ENTRYPOINT ["tini", "-s", "--", "cortex"]
CMD ["serve"]

# The service of docs/service.md as a small image. From the root of the repository:
#   docker build --file deploy/Dockerfile --tag sales .
FROM rust:1.100-slim-bookworm AS build
# Without RocksDB state lives in memory, and this compiles in minutes: FEATURES=http
ARG FEATURES=http,rocksdb
RUN apt-get update \
    && apt-get install --yes --no-install-recommends clang g++ make \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target,sharing=locked \
    cargo build --locked --release --no-default-features --package millstream-examples --features "$FEATURES" --example sales \
    && cp target/release/examples/sales /application

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates tini \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --no-create-home millstream \
    && install --directory --owner=10001 /state
COPY --from=build /application /usr/local/bin/application
USER 10001
VOLUME /state
EXPOSE 8080
ENV MILLSTREAM_STATE_DIR=/state
ENV HTTP_ADDRESS=0.0.0.0:8080
ENV NO_COLOR=1
# Nothing but /state is written to, so the rest of the file system can be read-only.
# As process 1, the application would ignore SIGTERM until it has installed its signal handler.
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/local/bin/application"]

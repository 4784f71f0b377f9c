# In the root of the repository: docker build --file runtime/deploy/Dockerfile --tag quorate .
# In an unpacked archive, which needs no compiler: docker build --file deploy/Dockerfile --build-context binary=. --tag quorate .
FROM rust:1-trixie AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package quorate-runtime

FROM scratch AS binary
COPY --from=build /src/target/release/quorate /

FROM debian:trixie-slim
# Health checks use curl. A new Docker volume takes its owner from the directory that it is mounted on.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends curl \
    && rm -r /var/lib/apt/lists \
    && install --directory --owner 10001 --group 10001 --mode 700 /var/lib/quorate
COPY --from=binary /quorate /usr/local/bin/quorate
# A number, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
EXPOSE 6379 6380 7400 7401
ENTRYPOINT ["quorate"]
CMD ["serve", "--config", "/etc/quorate/quorate.toml"]

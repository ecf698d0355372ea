# A container image for gloomers. docs/ci.md explains how to build and run it.
# Users copy the binary into other images, so it is linked against the older glibc of Debian 12.
FROM rust:1-slim-bookworm AS build
COPY . /source
RUN cargo install --locked --path /source --bin gloomers

FROM debian:trixie-slim
COPY --from=build /usr/local/cargo/bin/gloomers /usr/local/bin/
WORKDIR /work
ENTRYPOINT ["gloomers"]

# One image for the server, the operator and the CLI. Needs BuildKit, Podman or Buildah.
# tests/kube/images assembles an equivalent image without a container builder. Keep the two in sync.

# Needs Rust, a C compiler and make.
ARG BUILD_IMAGE=docker.io/library/rust:1.95-trixie
# Needs libgcc, root certificates and a glibc at least as new as that of BUILD_IMAGE.
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian13:nonroot

FROM ${BUILD_IMAGE} AS build
# "quick" builds an unoptimized image for a trial.
ARG PROFILE=release
WORKDIR /source
COPY . .
# Cargo detects changes by modification time, and the cache may come from another checkout, so the workspace's own
# crates are always rebuilt.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/source/target,sharing=locked \
    cargo clean --quiet --locked --workspace --profile "$PROFILE" && \
    cargo build --locked --profile "$PROFILE" -p registry -p registry-operator -p registryctl \
        --bin registry --bin registry-operator --bin registryctl && \
    cd "target/$PROFILE" && install -D --strip -t /out registry registry-operator registryctl

FROM ${RUNTIME_IMAGE}
COPY --from=build /out/ /bin/
# The user must stay numeric: the charts set runAsNonRoot without runAsUser.
USER 65532:65532
EXPOSE 8080 9080 9180
ENTRYPOINT ["/bin/registry"]

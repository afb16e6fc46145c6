name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # .ci/run needs Debian, and the Kubernetes tests need namespaces and cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The compatibility stages build earlier releases.
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/testcluster/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: .ci/run
      - if: github.ref_type == 'tag'
        run: .ci/run semver upgrade

  publish:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: azure/setup-helm@v4
      - name: Check that the tag names this version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build the image and the archive
        run: |
          docker build --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" .
          docker build --target build --tag build .
          docker cp "$(docker create build):/out" binaries
          # The published charts default to the published image.
          sed -i "s#registry.dev/registry\b#ghcr.io/${GITHUB_REPOSITORY,,}#" \
            charts/registry-operator/values.yaml charts/registry-cluster/templates/{NOTES.txt,tests/*} manifests/install.yaml
          sed -i '/imagePullPolicy: Never/s/Never/IfNotPresent/' manifests/install.yaml
          .ci/release/archive --binaries binaries --out dist
          helm package charts/registry-operator charts/registry-cluster --destination dist
      - name: Publish
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker push "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          for chart in dist/*.tgz; do helm push "$chart" "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"; done
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." dist/* manifests/install.yaml

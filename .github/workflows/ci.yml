# Runs each stage of .ci/run as a job, and builds the image for both architectures. For a tag, it also creates a release.
# The scripts in .ci do the same on any machine.
name: ci

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    # The long form runs every night. It also notices new vulnerabilities in pinned dependencies.
    - cron: "17 4 * * *"

# Each job declares its own permissions. Actions are pinned by commit, because tags can be moved.
permissions: {}

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    # The system that .ci/install is made for. Network namespaces need privileges, and the tests' own Docker engine
    # needs a /tmp that is no overlay.
    container: &debian
      image: mambaorg/micromamba:debian12 # zizmor: ignore[unpinned-images]
      options: --privileged --init --user root
      volumes: [/tmp]
    timeout-minutes: 90
    permissions:
      contents: read
    strategy: &each-stage
      fail-fast: false
      matrix:
        stage: [cpu, waiting, lint, simulation, alone, laptop, quick]
    steps:
      # Without git, the checkout has no history. The tests of rolling upgrades need the code of earlier releases.
      - &install-git
        name: Install git
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends git && git config --system safe.directory '*'
      - &check-out-history
        uses: actions/checkout@8e8c483db84b4bee98b60c0593521ed34d9990e8 # v6.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/run ${FORM:+"$FORM"} "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
          FORM: ${{ github.event_name == 'schedule' && '--nightly' || startsWith(github.ref, 'refs/tags/v') && '--release' || '' }}

  # Shows what the next .ci/pin would break. No other job takes unpinned packages, and none waits for this one.
  newest:
    name: ${{ matrix.stage }} with the newest packages
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    container: *debian
    timeout-minutes: 90
    permissions:
      contents: read
    strategy: *each-stage
    steps:
      - *install-git
      - *check-out-history
      - run: .ci/run --release --newest "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}

  # Nobody has seen the next two jobs pass yet. Once one has, add it to the `needs` of the release.
  kubernetes:
    # Not in a container, because kind needs the machine's Docker. Our own cluster needs cgroup v1, which GitHub lacks.
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - *check-out-history
      - name: Install micromamba
        run: |
          "$CONDA/bin/conda" create -y -q -p "$RUNNER_TEMP/mamba" --override-channels -c conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      # Never with --release: kind.sh names the tests that it can't run.
      - run: sudo TEST_CLUSTER=tests/system/kubernetes/kind.sh .ci/run kubernetes

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - *check-out-history
      - run: make check

  image:
    name: image on ${{ matrix.machine }}
    # A machine of the same architecture, so that the image can be tested.
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 20
    permissions:
      contents: read
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@8e8c483db84b4bee98b60c0593521ed34d9990e8 # v6.0.1
        with:
          persist-credentials: false
      - run: .ci/image dist
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ matrix.machine }}
          path: dist
          if-no-files-found: error

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [tests, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@8e8c483db84b4bee98b60c0593521ed34d9990e8 # v6.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          path: dist
          merge-multiple: true
      - run: .ci/package dist
      - run: .ci/release dist
        env:
          # The host of the container registry: a variable in the repository's settings.
          REGISTRY: ${{ vars.REGISTRY }}
          GH_TOKEN: ${{ github.token }}

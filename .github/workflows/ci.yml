# Runs each stage of .ci/run as a job, the quick tests with every supported Python, and builds the image for both
# architectures. For a tag, it also creates a release. The scripts in .ci do the same on any machine.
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
    name: ${{ matrix.stage }}, Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, quick, simulation, integration, load, compat, packaging, system, kubernetes]
        python: ["3.13"] # as in the image
        include:
          - { stage: quick, python: "3.10" }
          - { stage: quick, python: "3.11" }
          - { stage: quick, python: "3.12" }
          - { stage: quick, python: "3.14" }
    steps:
      - uses: actions/checkout@8e8c483db84b4bee98b60c0593521ed34d9990e8 # v6.0.1
        with:
          # The tests of rolling upgrades need the code of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version: ${{ matrix.python }}
      # Needs root for network namespaces and a container engine. PATH selects this Python.
      - run: sudo -E env "PATH=$PATH" .ci/run ${FORM:+"$FORM"} "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
          FORM: ${{ (github.event_name == 'schedule' || startsWith(github.ref, 'refs/tags/v')) && '--release' || '' }}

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

apiVersion: v2
name: gossipcar
description: Templates for the Gossipcar sidecar, its Service and its monitoring. docs/install/helm.md shows their use.
type: library
version: 0.17.0

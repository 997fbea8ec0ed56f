apiVersion: v2
name: gossipcar
description: Templates for the Gossipcar sidecar and its headless Service. docs/helm.md shows how to include them.
type: library
version: 0.11.0

apiVersion: v2
name: greeter
description: A service whose pods share a Gossipcar map. docs/install/helm.md shows how to install and copy it.
version: 1.0.0
dependencies:
  # In a copy of this chart, point `repository` at deploy/helm in your clone. That clone decides the version.
  - {name: gossipcar, version: "*", repository: "file://../../deploy/helm"}

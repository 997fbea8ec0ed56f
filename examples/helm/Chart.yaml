apiVersion: v2
name: greeter
description: A service whose pods share a Gossipcar map. docs/install/helm.md shows how to install and copy it.
version: 1.0.0
kubeVersion: ">=1.29.0-0" # for native sidecars; "-0" admits versions such as 1.29.1-gke.100
dependencies:
  # `helm dependency update` packs the library chart from this folder of a Gossipcar clone into charts/.
  - {name: gossipcar, version: "*", repository: "file://../../deploy/helm"}

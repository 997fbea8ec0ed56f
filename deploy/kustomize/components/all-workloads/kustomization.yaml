# Gives every workload of the kustomization the label `gossipcar: sidecar`, so that its own file needs no change. List
# this component before `sidecar`. To leave a workload out, give it the label `gossipcar: none`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      group: (apps|batch)
      kind: (Deployment|StatefulSet|DaemonSet|Job|CronJob)
      labelSelector: "!gossipcar"
    patch: |-
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: any
        labels:
          gossipcar: sidecar

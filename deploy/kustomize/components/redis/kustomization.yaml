# Opens the Redis port of the sidecar. Containers in the same pod connect to redis://localhost:6379.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: port.yaml
    target:
      kind: (Deployment|StatefulSet|DaemonSet|Job|CronJob)
      labelSelector: gossipcar=sidecar
  - target:
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar=sidecar
    patch: |-
      - op: remove
        path: /spec/jobTemplate
  - target:
      kind: CronJob
      labelSelector: gossipcar=sidecar
    patch: |-
      - op: remove
        path: /spec/template

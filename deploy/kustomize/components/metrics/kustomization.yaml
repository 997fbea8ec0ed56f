# Annotations that make some Prometheus installations scrape `/metrics` of each node. A pod has only one set of them, so
# they replace those of your application. To scrape both, use the PodMonitor in docs/operate/monitoring.md instead.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: annotations.yaml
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

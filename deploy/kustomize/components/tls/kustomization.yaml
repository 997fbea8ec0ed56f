# Mutual TLS between peers, with cert-manager. The CA must sign certificates only for these nodes, because every
# program with such a certificate can join the cluster (docs/operate/security.md#tls-between-pods).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificates.yaml
patches:
  # This patch has the pod template at two paths, because CronJobs have theirs at another one. The next two patches
  # remove the path that the workload doesn't have.
  - path: deployment.yaml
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
  # Metrics move to the health port. The annotation follows, unless it names a port of the application. Patches select
  # only by labels, so the annotation is the label `gossipcar-scraped` until the last patch.
  - target:
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar=sidecar
    patch: |-
      - {op: copy, from: /spec/template/metadata/annotations/prometheus.io~1port, path: /metadata/labels/gossipcar-scraped}
  - target:
      kind: CronJob
      labelSelector: gossipcar=sidecar
    patch: |-
      - op: copy
        from: /spec/jobTemplate/spec/template/metadata/annotations/prometheus.io~1port
        path: /metadata/labels/gossipcar-scraped
  - target:
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar-scraped in (46747, null)
    patch: |-
      - {op: add, path: /spec/template/metadata/annotations/prometheus.io~1port, value: "46748"}
  - target:
      kind: CronJob
      labelSelector: gossipcar-scraped in (46747, null)
    patch: |-
      - {op: add, path: /spec/jobTemplate/spec/template/metadata/annotations/prometheus.io~1port, value: "46748"}
  - target:
      labelSelector: gossipcar-scraped
    patch: |-
      - {op: remove, path: /metadata/labels/gossipcar-scraped}

# Fits the sidecar into the pod's own `securityContext`:
# - Adds the sysctl for port 80 to those of the pod. Kustomize would replace that list, so it is merged in the place of
#   `ephemeralContainers`: a list that merges by name, and that no pod template has.
# - Gives the sidecar the image's user if the pod runs as root. Otherwise, it gets none, because OpenShift chooses one.
#   Patches select only by labels, so the pod's user is the label `gossipcar-pod-user` until the last patch.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: &workloads
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar=sidecar
    patch: |-
      kind: Deployment
      metadata: {name: any}
      spec: {template: {spec: {securityContext: {}}}}
  - target: *workloads
    patch: |-
      - {op: copy, from: /spec/template/spec/securityContext/sysctls, path: /spec/template/spec/ephemeralContainers}
      - {op: copy, from: /spec/template/spec/securityContext/runAsUser, path: /metadata/labels/gossipcar-pod-user}
  - target: *workloads
    patch: |-
      kind: Deployment
      metadata: {name: any}
      spec: {template: {spec: {ephemeralContainers: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]}}}
  - target:
      kind: (Deployment|StatefulSet|DaemonSet|Job)
      labelSelector: gossipcar-pod-user=0
    patch: |-
      kind: Deployment
      metadata: {name: any}
      spec: {template: {spec: {initContainers: [{name: gossipcar, securityContext: {runAsUser: 65532}}]}}}
  - target: *workloads
    patch: |-
      - {op: move, from: /spec/template/spec/ephemeralContainers, path: /spec/template/spec/securityContext/sysctls}

  # CronJobs have their pod template at another path.
  - target: &cron-jobs
      kind: CronJob
      labelSelector: gossipcar=sidecar
    patch: |-
      kind: CronJob
      metadata: {name: any}
      spec: {jobTemplate: {spec: {template: {spec: {securityContext: {}}}}}}
  - target: *cron-jobs
    patch: |-
      - op: copy
        from: /spec/jobTemplate/spec/template/spec/securityContext/sysctls
        path: /spec/jobTemplate/spec/template/spec/ephemeralContainers
      - op: copy
        from: /spec/jobTemplate/spec/template/spec/securityContext/runAsUser
        path: /metadata/labels/gossipcar-pod-user
  - target: *cron-jobs
    patch: |-
      kind: CronJob
      metadata: {name: any}
      spec:
        jobTemplate:
          spec: {template: {spec: {ephemeralContainers: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]}}}
  - target:
      kind: CronJob
      labelSelector: gossipcar-pod-user=0
    patch: |-
      kind: CronJob
      metadata: {name: any}
      spec:
        jobTemplate:
          spec: {template: {spec: {initContainers: [{name: gossipcar, securityContext: {runAsUser: 65532}}]}}}
  - target: *cron-jobs
    patch: |-
      - op: move
        from: /spec/jobTemplate/spec/template/spec/ephemeralContainers
        path: /spec/jobTemplate/spec/template/spec/securityContext/sysctls

  - target:
      labelSelector: gossipcar-pod-user
    patch: |-
      - {op: remove, path: /metadata/labels/gossipcar-pod-user}

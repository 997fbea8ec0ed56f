apiVersion: v1
kind: Service
metadata:
  name: gossipcar
spec:
  selector:
    gossipcar: sidecar
  # Each client stays with one node, so that it can read its own writes.
  sessionAffinity: ClientIP
  ports:
    - name: clients
      port: 80
      targetPort: clients
      protocol: TCP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossipcar
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # crashing pods don't block a drain; unsafe with WAIT_FOR_SUCCESSOR=off
  selector:
    matchLabels:
      gossipcar: sidecar
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gossipcar
  labels:
    gossipcar: sidecar
spec:
  replicas: 3
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: gossipcar
  template:
    metadata:
      labels:
        app.kubernetes.io/name: gossipcar
    spec:
      # 5 s for preStop, and the usual 30 s for the node to hand over its entries and stop.
      terminationGracePeriodSeconds: 35
      automountServiceAccountToken: false
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: gossipcar
          matchLabelKeys:
            - pod-template-hash
      # The kustomization inserts Gossipcar here.
      containers: []

# Added to each pod that has the sidecar `gossipcar`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any # the patch's target selects the workloads
spec:
  template: &template
    metadata:
      annotations:
        gossipcar-health-port: "46748" # for the PodMonitor in docs/operate/monitoring.md
    spec:
      volumes:
        - name: gossipcar-tls
          # Readable by all users, because the cluster may choose the node's. Only the node mounts it.
          secret:
            secretName: gossipcar-peers-tls
      initContainers:
        - name: gossipcar
          env:
            - name: PEER_TLS_CERT
              value: /run/gossipcar-tls/tls.crt
            - name: PEER_TLS_KEY
              value: /run/gossipcar-tls/tls.key
            - name: PEER_TLS_CA
              value: /run/gossipcar-tls/ca.crt
          ports:
            # Health checks without TLS, because the kubelet has no certificate.
            - name: health
              containerPort: 46748
              protocol: TCP
          volumeMounts:
            # A folder, because Kubernetes doesn't update files that are mounted with `subPath`.
            - name: gossipcar-tls
              mountPath: /run/gossipcar-tls
              readOnly: true
          startupProbe:
            httpGet:
              path: /readyz
              port: health
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
  jobTemplate:
    spec:
      template: *template

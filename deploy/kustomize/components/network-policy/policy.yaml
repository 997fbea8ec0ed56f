apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gossipcar-peers
spec:
  podSelector:
    matchLabels:
      gossipcar: sidecar
  # Outgoing traffic stays open, because the policy also applies to the application in the same pod.
  policyTypes:
    - Ingress
  ingress:
    # Probes from the kubelet of the same machine are always allowed.
    - from:
        - podSelector:
            matchLabels:
              gossipcar: sidecar
      ports:
        - port: 46747
          protocol: TCP
        # The health port with TLS. If a handshake fails, a new node asks there whether its peer has the map.
        - port: 46748
          protocol: TCP
        # The tunnels of Linkerd and of Istio's ambient mode. In those meshes, they carry the nodes' traffic, and also
        # let these pods reach each other's application ports (docs/install/platforms.md#network-policies).
        - port: 4143
          protocol: TCP
        - port: 15008
          protocol: TCP

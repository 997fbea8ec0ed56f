# Signs the CA's own certificate.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: gossipcar-root
spec:
  selfSigned: {}
---
# The CA. Its key stays the same when it is renewed, so that all certificates stay valid.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: gossipcar-authority
spec:
  isCA: true
  commonName: gossipcar-authority
  secretName: gossipcar-authority
  duration: 87600h # ten years
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never
  issuerRef:
    name: gossipcar-root
    kind: Issuer
---
# Anyone who can create Certificates in this namespace can become a peer, so restrict access to it.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: gossipcar
spec:
  ca:
    secretName: gossipcar-authority
---
# The certificate that all pods use.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: gossipcar-peers
spec:
  commonName: gossipcar-peer
  dnsNames: # cert-manager requires a name, but nodes ignore it
    - gossipcar-peer
  secretName: gossipcar-peers-tls
  # Short, because it cannot be revoked. cert-manager renews it after two thirds of this time, and nodes reload it.
  duration: 168h
  usages: # each node is both server and client
    - digital signature
    - server auth
    - client auth
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: gossipcar
    kind: Issuer

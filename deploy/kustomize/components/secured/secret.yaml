apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template: &template
    spec:
      initContainers:
        - name: gossipcar
          env:
            # The node reloads it when the Secret changes (docs/operate/security.md).
            - name: PEER_SECRET_FILE
              value: /etc/gossipcar/secret
          volumeMounts:
            - name: gossipcar-peers
              mountPath: /etc/gossipcar
              readOnly: true
      volumes:
        - name: gossipcar-peers
          secret:
            secretName: gossipcar-peers
  jobTemplate:
    spec:
      template: *template

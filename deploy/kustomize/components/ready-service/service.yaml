apiVersion: v1
kind: Service
metadata:
  name: gossipcar-ready
spec:
  clusterIP: None
  selector:
    gossipcar: sidecar
  ports:
    - name: peers
      port: 46747
      protocol: TCP

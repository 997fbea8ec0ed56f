apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template: &template
    metadata:
      labels:
        gossipcar: gossipcar-peers
  jobTemplate:
    spec:
      template: *template

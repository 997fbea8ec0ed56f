#!/usr/bin/env bash
# Starts Kubernetes with kind (https://kind.sigs.k8s.io), which needs a Docker engine. It has the same commands as
# machines.sh, and is meant for computers that machines.sh doesn't support. We have never run it.
# test_monitoring.py also needs a route from this computer to the pods, which this script doesn't add.
# test_small_map.py needs cgroup v1.
set -euo pipefail
NAME=gossipcar
KUBECONFIG=${KUBERNETES_FOLDER:-/tmp}/$NAME.kubeconfig

up() {
    kind create cluster --name $NAME --kubeconfig "$KUBECONFIG" --wait 120s \
        --image kindest/node:v1.34.0 --config - >&2 <<'END'
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
END
    echo "$KUBECONFIG"
}
load() { kind load image-archive --name $NAME "$1"; }
off() { docker kill "$1"; }
on() { docker start "$1"; }
peer_port_rules() {
    local end
    for end in --source --destination; do
        docker exec "$2" iptables --wait "$1" FORWARD "$end" "$3" -p tcp -m multiport --ports 46747 -j DROP
    done
}
dns() {
    local replicas=2 kubectl=(kubectl --kubeconfig "$KUBECONFIG" -n kube-system)
    [ "$1" = on ] || replicas=0
    "${kubectl[@]}" scale deployment/coredns --replicas=$replicas
    [ "$1" = on ] || "${kubectl[@]}" wait --for=delete pod -l k8s-app=kube-dns --timeout=50s
}
down() { kind delete cluster --name $NAME --kubeconfig "$KUBECONFIG"; }

case ${1:-} in
    cut) peer_port_rules -I "$2" "$3" ;;
    repair) peer_port_rules -D "$2" "$3" ;;
    up | load | off | on | dns | down) "$@" ;;
    *) sed -n '2,/^set/{/^#/p}' "$0" ;;
esac

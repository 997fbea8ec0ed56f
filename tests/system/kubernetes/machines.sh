#!/usr/bin/env bash
# Starts Kubernetes on this computer, without a registry or a virtual machine. For tests only. It needs root, cgroup v1,
# micromamba, and from Debian containerd, runc, iptables and iproute2.
#     machines.sh up              start a cluster of three machines, m1 to m3, and print the path of its kubeconfig
#     machines.sh load FILE       load an archive of `docker save` into all machines
#     machines.sh off NAME        cut the power of a machine
#     machines.sh on NAME         start it again
#     machines.sh cut NAME IP     drop the peer port's traffic from and to one pod of a machine
#     machines.sh repair NAME IP  let it pass again
#     machines.sh dns off|on      freeze the DNS server, so that lookups time out, or let it continue
#     machines.sh down            stop everything
# Each "machine" has its own processes, mounts and network. So pods cross a network, and a machine can fail by itself.
# Its folder is $KUBERNETES_FOLDER, /tmp/gossipcar-kubernetes by default, and not below /var.
# The programs in it stay for the next start.
set -euo pipefail
export FOLDER=${KUBERNETES_FOLDER:-/tmp/gossipcar-kubernetes}
export PATH=$FOLDER/tools/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH KUBECONFIG=$FOLDER/kubeconfig
SELF=$(realpath "$0")
VERSION=1.34 # docs/start/caveats.md#what-is-untested names it
MACHINES="1 2 3"
# Machine N has the address 10.200.0.(10+N), and its pods have 10.244.N.0/24. The control plane is at $API, and this
# computer at $HERE, so that kubectl works here, and Prometheus reaches the pods.
API=10.200.0.1 HERE=10.200.0.2 TOKEN=admin-token

wait_for() { # wait_for SECONDS COMMAND...
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || { echo "no success in time: $*" >&2; exit 1; }
        sleep 0.2
    done
}
start() { # start NAME COMMAND... in the background, with a log
    local name=$1
    shift
    "$@" >>"$LOGS/$name.log" 2>&1 &
}
restart_on_failure() { # restart_on_failure COMMAND..., as systemd does
    until "$@"; do sleep 1; done
}
reap() { # process 1 of a namespace waits for orphans
    trap 'exit 0' TERM
    while :; do sleep 3600 & wait $! || :; done
}
child() { # prints the process ID of a process' first child
    local children=""
    while [ -z "$children" ]; do
        sleep 0.05
        children=$(cat "/proc/$1/task/$1/children") # fails if the process has ended
    done
    echo "${children%% *}"
}
in_cluster() { nsenter -t "$(cat "$FOLDER/pid")" "$@"; }

up() {
    mkdir -p "$FOLDER"/{certs,log}
    [ -x "$FOLDER/tools/bin/kubelet" ] || micromamba create -y -q -p "$FOLDER/tools" -c conda-forge \
        "kubernetes-server=$VERSION" "kubernetes-node=$VERSION" "kubernetes-client=$VERSION" etcd coredns cni-plugins >&2
    configure
    setsid unshare --mount --net --pid --fork --mount-proc --propagation private \
        bash "$SELF" _control_plane >"$FOLDER/log/init.log" 2>&1 </dev/null &
    child $! >"$FOLDER/pid"
    wait_for 10 in_cluster -n ip link show lan
    ip link add gck8s type veth peer name here netns "$(cat "$FOLDER/pid")"
    in_cluster -n ip link set here master lan up
    ip address add "$HERE/24" dev gck8s
    ip link set gck8s up
    for n in $MACHINES; do ip route add "10.244.$n.0/24" via "10.200.0.$((10 + n))"; done
    wait_for 60 kubectl get --raw /readyz
    for n in $MACHINES; do on "m$n"; done
    for n in $MACHINES; do wait_for 60 kubectl wait --for=condition=Ready "node/m$n"; done
    kubectl get nodes >&2
    echo "$KUBECONFIG"
}

configure() {
    [ -f "$FOLDER/certs/sa.key" ] || openssl genrsa -out "$FOLDER/certs/sa.key" 2048 2>/dev/null
    openssl rsa -in "$FOLDER/certs/sa.key" -pubout -out "$FOLDER/certs/sa.pub" 2>/dev/null
    echo "$TOKEN,admin,admin,system:masters" >"$FOLDER/certs/tokens"
    cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://$API:6443", insecure-skip-tls-verify: true}}]
users: [{name: u, user: {token: $TOKEN}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
END
    # Like that of kubeadm, so names have a TTL of 30 s. Only the namespaces cached-N have its cache (application.py).
    cat >"$FOLDER/Corefile" <<END
cluster.local {
  errors
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG c
    pods insecure
    ttl 30
  }
  cache 30 $(echo cached-{0..99}.svc.cluster.local)
  loadbalance
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
}

_control_plane() { # process 1 of the cluster
    LOGS=$FOLDER/log
    mount -t tmpfs tmpfs /run
    ip link set lo up
    # Otherwise, the bridge borrows a machine's MAC address, and that machine's power cut cuts the API server off, too.
    ip link add lan address 02:00:0a:c8:00:01 type bridge
    ip address add "$API/24" dev lan
    ip link set lan up
    echo 1 >/proc/sys/net/ipv4/ip_forward
    for n in $MACHINES; do ip route add "10.244.$n.0/24" via "10.200.0.$((10 + n))"; done
    start etcd etcd --data-dir "$FOLDER/etcd" --unsafe-no-fsync
    start apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=$API --advertise-address=$API \
        --cert-dir="$FOLDER/certs" --token-auth-file="$FOLDER/certs/tokens" --authorization-mode=RBAC \
        --enable-admission-plugins=PodTolerationRestriction \
        --allow-privileged --service-cluster-ip-range=10.96.0.0/16 --kubelet-preferred-address-types=InternalIP \
        --service-account-issuer=https://kubernetes.default.svc \
        --service-account-signing-key-file="$FOLDER/certs/sa.key" --service-account-key-file="$FOLDER/certs/sa.pub"
    wait_for 60 kubectl get --raw /readyz
    start controllers kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false \
        --service-account-private-key-file="$FOLDER/certs/sa.key" --root-ca-file="$FOLDER/certs/apiserver.crt"
    start scheduler kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false
    start dns coredns -conf "$FOLDER/Corefile"
    echo $! >"$FOLDER/log/dns.pid"
    reap
}

on() {
    in_cluster -m -p -n bash "$SELF" _power "$1"
    # The process ID of the machine's process 1, as this computer sees it
    local process
    for process in /proc/[0-9]*; do
        if [ "$({ tr '\0' ' ' <"$process/cmdline"; } 2>/dev/null)" = "bash $SELF _machine $1 " ] &&
            [ "$(awk '/^NSpid/ { print $NF }' "$process/status")" = 1 ]; then
            basename "$process" >"$FOLDER/$1/pid"
        fi
    done
}
off() { kill -9 "$(cat "$FOLDER/$1/pid")"; }

dns() {
    local signal=CONT
    [ "$1" = on ] || signal=STOP
    in_cluster -p bash -c "kill -$signal $(cat "$FOLDER/log/dns.pid")" # an ID in the cluster's PID namespace
}

_power() { # runs in the cluster's namespaces
    local name=$1 pid folder file
    while ip link show "lan-$name" >/dev/null 2>&1; do sleep 0.1; done # the kernel removes the old one a bit later
    mkdir -p "$FOLDER/$name"
    for folder in /sys/fs/cgroup/*/; do mkdir -p "$folder/gck8s/$name"; done
    # Otherwise, all pods together get as much processor time as one busy process beside them. With much more,
    # pods that copy a large map starve the control plane and kubectl.
    echo 4096 | tee /sys/fs/cgroup/cpu/gck8s/cpu.shares >"/sys/fs/cgroup/cpu/gck8s/$name/cpu.shares"
    for file in cpus mems; do
        for folder in gck8s "gck8s/$name"; do
            cat "/sys/fs/cgroup/cpuset/cpuset.$file" >"/sys/fs/cgroup/cpuset/$folder/cpuset.$file"
        done
    done
    setsid unshare --mount --uts --pid --net --fork --mount-proc \
        bash "$SELF" _machine "$name" >>"$FOLDER/$name/init.log" 2>&1 </dev/null &
    pid=$(child $!)
    ip link add "lan-$name" type veth peer name eth0 netns "$pid"
    ip link set "lan-$name" master lan up
}

_machine() { # process 1 of a machine: containerd, kubelet and kube-proxy
    local name=$1 n=${1#m} home=$FOLDER/$1 file other
    LOGS=$home
    mount --make-rshared /
    mkdir -p "$home"/var/{lib,log,tmp} "$home"/{sys,cni}
    mount --bind "$home/var" /var
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /opt
    # The kubelet sets these for the whole kernel. Here, it sets copies.
    for file in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys \
        kernel/keys/root_maxbytes; do
        cat "/proc/sys/$file" >"$home/sys/${file//\//.}"
        mount --bind "$home/sys/${file//\//.}" "/proc/sys/$file"
    done
    hostname "$name"
    until ip link set eth0 up 2>/dev/null; do sleep 0.05; done
    ip link set lo up
    ip address add "10.200.0.$((10 + n))/24" dev eth0
    ip route add default via $API
    for other in $MACHINES; do
        [ "$other" = "$n" ] || ip route add "10.244.$other.0/24" via "10.200.0.$((10 + other))"
    done
    echo 1 >/proc/sys/net/ipv4/ip_forward
    cat >"$home/cni/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "host-local",
"ranges": [[{"subnet": "10.244.$n.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    cat >"$home/containerd.toml" <<END
version = 2
root = "/var/lib/containerd"
state = "/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/library/pause:latest"
  restrict_oom_score_adj = true # for a root without CAP_SYS_RESOURCE
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "$FOLDER/tools/lib/cni"
    conf_dir = "$home/cni"
END
    cat >"$home/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupRoot: /gck8s/$name
failCgroupV1: false
failSwapOn: false
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [$API]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/kubelet/plugins
END
    start containerd containerd -c "$home/containerd.toml"
    wait_for 30 ctr version
    # After a power cut, containerd answers before it has recovered its containers. Until then, the kubelet exits.
    start kubelet restart_on_failure kubelet --config="$home/kubelet.yaml" --kubeconfig="$KUBECONFIG" \
        --node-ip="10.200.0.$((10 + n))" --hostname-override="$name"
    start proxy kube-proxy --kubeconfig="$KUBECONFIG" --hostname-override="$name" --cluster-cidr=10.244.0.0/16 \
        --proxy-mode=iptables --conntrack-max-per-core=0 --conntrack-min=0 --conntrack-tcp-timeout-established=0 \
        --conntrack-tcp-timeout-close-wait=0
    reap
}

load() {
    local file n
    file=$(realpath "$1")
    for n in $MACHINES; do
        nsenter -t "$(cat "$FOLDER/m$n/pid")" -m -p ctr -n k8s.io images import "$file" >/dev/null
    done
}

down() {
    if [ -f "$FOLDER/pid" ]; then
        kill -9 "$(cat "$FOLDER/pid")" 2>/dev/null || : # the kernel ends all processes in its namespace
        while [ -d "/proc/$(cat "$FOLDER/pid")" ]; do sleep 0.1; done
    fi
    ip link delete gck8s 2>/dev/null || : # the kernel would do it a bit later
    for _ in {1..100}; do # the last processes are still ending
        find /sys/fs/cgroup/*/gck8s -depth -type d -exec rmdir {} + 2>/dev/null || :
        compgen -G '/sys/fs/cgroup/*/gck8s' >/dev/null || break
        sleep 0.1
    done
    rm -rf "$FOLDER"/{m[1-9],etcd,pid,log,certs,kubeconfig,Corefile}
}

peer_port_rules() { # peer_port_rules -I|-D NAME IP
    local end
    for end in --source --destination; do
        nsenter -t "$(cat "$FOLDER/$2/pid")" -n \
            iptables --wait "$1" FORWARD "$end" "$3" -p tcp -m multiport --ports 46747 -j DROP
    done
}

case ${1:-} in
    cut) peer_port_rules -I "$2" "$3" ;;
    repair) peer_port_rules -D "$2" "$3" ;;
    up | load | off | on | dns | down | _control_plane | _power | _machine) "$@" ;;
    *) sed -n '2,/^set/{/^#/p}' "$SELF" ;;
esac

#!/bin/bash
# cluster.sh COMMAND...: starts Kubernetes, and runs a command that reaches its API server, DNS, Services and Pods.
# cluster.py runs this script in new namespaces, whose end stops the cluster.
#
# Each node has a kubelet, kube-proxy and containerd, and claims all CPUs and memory of the machine. Volumes of the
# default class `local` stay on their node. The class `shared` stands in for NFS. Nothing enforces network policies.
set -eu
tools=$KUBERNETES_TOOLS
state=$KUBERNETES_STATE
logs=$KUBERNETES_LOGS
export PATH="$tools/bin:$tools/env/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$PATH"
export KUBECONFIG=$state/admin.conf KUBECACHEDIR=$state/cache
hub=10.200.0.1
nodes="1 2 3"

retry() {
    local deadline=$((SECONDS + 300))
    while ((SECONDS < deadline)); do
        "$@" >/dev/null 2>&1 && return
        sleep 1
    done
    "$@"
}

start_control_plane() {
    ip link add hub type bridge
    ip address add $hub/24 dev hub
    ip link set hub up
    ip route add 10.96.0.0/16 via 10.200.0.11
    printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' $hub >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf
    openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -days 30 -subj /CN=kubernetes \
        -addext "subjectAltName=IP:$hub,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    kubectl config set-cluster c --server=https://$hub:6443 --certificate-authority=cert.pem --embed-certs
    kubectl config set-credentials admin --token="$token"
    kubectl config set-context c --cluster=c --user=admin
    kubectl config use-context c
    etcd --data-dir etcd --heartbeat-interval 500 --election-timeout 2500 >"$logs/etcd.log" 2>&1 &
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$hub --service-cluster-ip-range=10.96.0.0/16 \
        --tls-cert-file=cert.pem --tls-private-key-file=key.pem --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-account-key-file=key.pem --service-account-signing-key-file=key.pem \
        --service-account-issuer=https://kubernetes.default.svc --kubelet-preferred-address-types=InternalIP \
        --feature-gates=SizeBasedListCostEstimate=false >"$logs/apiserver.log" 2>&1 &
    retry kubectl get --raw /readyz
    kube-controller-manager --kubeconfig=admin.conf --leader-elect=false --root-ca-file=cert.pem \
        --service-account-private-key-file=key.pem --flex-volume-plugin-dir="$state/flex" >"$logs/controllers.log" 2>&1 &
    kube-scheduler --kubeconfig=admin.conf --leader-elect=false >"$logs/scheduler.log" 2>&1 &
    # Names of the cluster are valid for 30 s, as with kubeadm, and CoreDNS caches them.
    cat >Corefile <<END
cluster.local in-addr.arpa {
    kubernetes {
        kubeconfig admin.conf c
        ttl 30
    }
    cache 30
    reload 2s
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
END
    coredns >"$logs/coredns.log" 2>&1 &
    for n in $nodes; do
        ip route add "10.244.$n.0/24" via "10.200.0.1$n"
        for i in $(seq 30); do volume "n$n-$i" local ReadWriteOnce "n$n"; done
    done >volumes.yaml
    for i in $(seq 15); do volume "shared-$i" shared ReadWriteMany; done >>volumes.yaml
    cat >>volumes.yaml <<END
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
 volumeBindingMode: WaitForFirstConsumer,
 metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
 volumeBindingMode: Immediate, metadata: {name: shared}}
END
    kubectl create -f volumes.yaml
}

# Prints a volume. The arguments are its name, class, access mode and node. Kubernetes applies no fsGroup to hostPath.
volume() {
    local path=$state/volumes/$1
    local source="hostPath: {path: $path}"
    mkdir -p "$path"
    [ -n "${4:-}" ] || chmod 777 "$path"
    [ -z "${4:-}" ] || source="local: {path: $path}, nodeAffinity: {required: {nodeSelectorTerms:
 [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$4]}]}]}}"
    echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $1},
 spec: {storageClassName: $2, accessModes: [$3], capacity: {storage: 20Gi}, $source}}"
}

# Runs as process 1 of a node.
boot() {
    local n=$1 home=$state/n$1
    cd "$home"
    hostname "n$n"
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for cgroup in $KUBERNETES_CGROUPS; do
        hierarchy=$(echo "$cgroup" | cut -d/ -f5)
        mkdir "/sys/fs/cgroup/$hierarchy"
        mount -t cgroup -o "${hierarchy/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$hierarchy"
    done
    # The kubelet must not change settings of the whole kernel, so it sees the values that it wants.
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    mount -t tmpfs tmpfs /run
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
        echo "${setting#*=}" >"/run/${setting##*/}"
        mount --bind "/run/${setting##*/}" "/proc/sys/${setting%=*}"
    done
    mkdir lib log
    mount --bind lib /var/lib
    mount --bind log /var/log
    mount --make-rshared /
    ip link set lo up
    ip address add "10.200.0.1$n/24" dev eth0
    ip link set eth0 up
    ip route add default via $hub
    for m in $nodes; do [ "$m" = "$n" ] || ip route add "10.244.$m.0/24" via "10.200.0.1$m"; done
    echo 1 >/proc/sys/net/ipv4/ip_forward
    mkdir -p cni
    echo '{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
        "ipam": {"type": "host-local", "subnet": "10.244.'"$n"'.0/24"}}]}' >cni/pods.conflist
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {bin_dir = "$tools/debian/usr/lib/cni", conf_dir = "$home/cni"}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$hub]
clusterDomain: cluster.local
resolvConf: ""
oomScoreAdj: 0
maxOpenFiles: $(ulimit -n)
failSwapOn: false
evictionHard: {nodefs.available: 100Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/flex
END
    containerd -c containerd.toml >"$logs/n$n-containerd.log" 2>&1 &
    retry ctr -n k8s.io images import "$tools/pause.tar"
    ctr -n k8s.io images import "$state/images.tar"
    kubelet --config=kubelet.yaml --kubeconfig="$KUBECONFIG" --node-ip="10.200.0.1$n" \
        --node-labels="topology.kubernetes.io/zone=z$n" >"$logs/n$n-kubelet.log" 2>&1 &
    kube-proxy --kubeconfig="$KUBECONFIG" --cluster-cidr=10.244.0.0/16 --conntrack-max-per-core=0 --oom-score-adj=0 \
        >"$logs/n$n-proxy.log" 2>&1 &
    wait
}

start_node() {
    local node=n$1
    mkdir "$state/$node"
    ip netns add "$node"
    ip link add "$node" master hub up type veth peer name eth0 netns "$node"
    (
        for cgroup in $KUBERNETES_CGROUPS; do
            mkdir "$cgroup/$node"
            echo 0 >"$cgroup/$node/cgroup.procs"
        done
        exec nsenter --net="/run/netns/$node" unshare --uts --ipc --cgroup --pid --kill-child --mount-proc \
            bash "$0" --boot "$1"
    ) >"$logs/$node.log" 2>&1 &
}

if [ "$1" = --boot ]; then
    boot "$2"
    exit
fi
(cd "$state" && start_control_plane >/dev/null)
for n in $nodes; do start_node "$n"; done
for n in $nodes; do retry kubectl wait "node/n$n" --for=condition=Ready; done
exec "$@"

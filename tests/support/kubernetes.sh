#!/usr/bin/env bash
# A Kubernetes cluster of three hosts for tests/kubernetes.sh. The control plane is etcd, the API server, the scheduler,
# the controller manager and CoreDNS. Each host runs a kubelet, containerd and kube-proxy in its own network namespace.
#
# Start it in new network, mount and PID namespaces with no outside connection; it exits with them. It requires
# $folder/images.tar and the binaries from scripts/install-kubernetes-deps.

: "${folder:?}"
rack=10.5.0.1
services=10.96.0.0/16
# The parent cgroup of everything that runs on the hosts.
groups=$(basename "$folder")
pause=registry.example.org/pause:1

start_kubernetes() {
  mount -t tmpfs tmpfs /run
  ip link set lo up
  ip link add machines type bridge
  ip addr add $rack/24 dev machines
  ip link set machines up
  mkdir "$folder/pki" "$folder/log"
  make_certificates
  write_kubeconfig

  daemon etcd etcd --data-dir "$folder/etcd" --unsafe-no-fsync
  daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $rack \
    --service-cluster-ip-range $services --kubelet-preferred-address-types InternalIP --allow-privileged --authorization-mode RBAC \
    --tls-cert-file "$folder/pki/server.pem" --tls-private-key-file "$folder/pki/server.key" \
    --client-ca-file "$folder/pki/ca.pem" --kubelet-client-certificate "$folder/pki/admin.pem" \
    --kubelet-client-key "$folder/pki/admin.key" --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file "$folder/pki/accounts.pem" --service-account-signing-key-file "$folder/pki/accounts.key"
  eventually kubectl get --raw /readyz
  daemon controllers kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false \
    --service-account-private-key-file "$folder/pki/accounts.key" --root-ca-file "$folder/pki/ca.pem"
  daemon scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
  cat >"$folder/Corefile" <<EOF
.:53 {
  bind $rack
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG default
    ttl 1
  }
}
EOF
  daemon dns coredns -conf "$folder/Corefile"
  printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' $rack >"$folder/resolv.conf"
  for number in 1 2 3; do start_machine $number; done
  for number in 1 2 3; do eventually kubectl wait --for condition=Ready node/machine-$number --timeout 5s; done
}

# One CA issues all certificates. The `admin` certificate has full access.
make_certificates() (
  cd "$folder/pki" || exit
  exec 2>>"$folder/log/openssl"
  local subject=/O=system:masters/CN=admin names=subjectAltName=DNS:kubernetes.default.svc,IP:10.96.0.1,IP:$rack
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes -keyout ca.key -out ca.pem
  for name in server admin; do
    openssl req -newkey rsa:2048 -nodes -subj $subject -addext $names -keyout $name.key -out $name.csr
    openssl x509 -req -days 2 -in $name.csr -CA ca.pem -CAkey ca.key -CAcreateserial -copy_extensions copy -out $name.pem
  done
  openssl genrsa -out accounts.key 2048
  openssl rsa -in accounts.key -pubout -out accounts.pem
)

write_kubeconfig() {
  export KUBECONFIG=$folder/kubeconfig
  kubectl config set-cluster here --server https://$rack:6443 --certificate-authority "$folder/pki/ca.pem"
  kubectl config set-credentials admin --client-certificate "$folder/pki/admin.pem" --client-key "$folder/pki/admin.key"
  kubectl config set-context default --cluster here --user admin
  kubectl config use-context default
} >/dev/null

# Starts a program that writes its log to $folder/log.
daemon() {
  local name=$1
  shift
  "$@" >"$folder/log/$name" 2>&1 &
}

start_machine() {
  local number=$1 own=$folder/machine-$1 address=10.5.0.1$1
  mkdir -p "$own"/{cni,kubelet,containerd,disk} /run/machines
  for group in /sys/fs/cgroup/*/; do mkdir -p "$group/$groups/$number"; done
  write_machine
  # `sleep` keeps the host's namespaces alive, and the host's other processes enter them.
  unshare --net --mount --uts --propagation private sleep infinity &
  local machine=$!
  eventually grep sleep /proc/$machine/comm
  echo $machine >"$own/pid"
  ip link add "port-$number" type veth peer name eth0 netns $machine
  ip link set "port-$number" master machines up
  ip route add "10.244.$number.0/24" via "$address"
  daemon "machine-$number" on_machine "$number" sh "$own/start"
}

on_machine() {
  local machine
  machine=$(cat "$folder/machine-$1/pid")
  shift
  nsenter --net --mount --uts --target "$machine" "$@"
}

write_machine() {
  cat >"$own/start" <<EOF
set -e
hostname machine-$number
mount --make-rshared /
mount --bind $folder/resolv.conf /etc/resolv.conf
mount -t tmpfs tmpfs /run
# These sysctls are not namespaced, so give the kubelet private copies to write to.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys \\
  kernel/keys/root_maxbytes; do
  install -D /dev/null /run/sys/\$setting
  cat /proc/sys/\$setting >/run/sys/\$setting
  mount --bind /run/sys/\$setting /proc/sys/\$setting
done
ip link set lo up
ip addr add $address/24 dev eth0
ip link set eth0 up
ip route add default via $rack
for other in 1 2 3; do
  [ \$other = $number ] || ip route add 10.244.\$other.0/24 via 10.5.0.1\$other
done
echo 1 >/proc/sys/net/ipv4/ip_forward
containerd --config $own/containerd.toml &
until ctr version >/dev/null 2>&1; do sleep 0.2; done
ctr --namespace k8s.io images import $folder/images.tar
kube-proxy --config $own/proxy.yaml &
exec kubelet --config $own/kubelet.yaml --kubeconfig $KUBECONFIG --root-dir $own/kubelet --node-ip $address \\
  --hostname-override machine-$number
EOF
  cat >"$own/containerd.toml" <<EOF
version = 2
root = "$own/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$pause"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$own/cni"
EOF
  cat >"$own/cni/pods.conf" <<EOF
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "dataDir": "$own/addresses", "ranges": [[{"subnet": "10.244.$number.0/24"}]],
          "routes": [{"dst": "0.0.0.0/0"}]}}
EOF
  cat >"$own/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: $folder/pki/ca.pem}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupRoot: /$groups/$number
enforceNodeAllocatable: [none]
clusterDNS: [$rack]
clusterDomain: cluster.local
resolvConf: ""
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
podLogsDir: $own/logs
failSwapOn: false
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
# Propagate ConfigMap changes quickly.
syncFrequency: 5s
configMapAndSecretChangeDetectionStrategy: Watch
EOF
  cat >"$own/proxy.yaml" <<EOF
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: $KUBECONFIG}
hostnameOverride: machine-$number
mode: iptables
clusterCIDR: 10.244.0.0/16
conntrack: {maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
EOF
}

# Removes the cgroups, which outlive the namespaces.
clean_up_after_kubernetes() {
  find /sys/fs/cgroup -depth -type d -path "*/$groups*" -exec rmdir {} + || true
}

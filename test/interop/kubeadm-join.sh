#!/bin/bash
# Joins two control planes to a first one with kubeadm, and requires three voters. No kubelet runs: this script starts
# SERVER_PROGRAM and kube-apiserver with the flags in the manifests that kubeadm writes.
# It needs root, and network and mount namespaces of its own. It writes to the working directory.
set -euo pipefail

pids=()
trap 'kill -9 "${pids[@]}" 2> /dev/null || true' EXIT

ip link set lo up
for i in 1 2 3; do ip address add "10.99.0.$i/32" dev lo; done
ip route add default dev lo
mkdir upper work
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/upper,workdir=$PWD/work" /etc
mount -t tmpfs tmpfs /var/lib

# Prints the flags of a manifest, with the paths and the loopback address of control plane $2.
flags_of() {
  sed -n 's/^    - --/--/p' "/etc/kubernetes/manifests/$1.yaml" |
    sed "s#/etc/kubernetes/pki#$PWD/pki$2#; s#/var/lib/etcd#$PWD/data$2#; s#127.0.0.1#127.0.0.$2#g"
}

start() {
  local log=$1
  shift
  "$@" > "$log" 2>&1 &
  pids+=($!)
}

await() {
  for _ in $(seq 600); do
    if "$@" > /dev/null 2>&1; then return; fi
    sleep 0.3
  done
  echo "timed out: $*" >&2
  return 1
}

api() {
  local path=$1
  shift
  curl --fail --silent --noproxy '*' --cacert pki1/ca.crt --cert admin.crt --key admin.key \
    --header content-type:application/json "https://10.99.0.1:6443$path" "$@"
}

# kubeadm finds the members by the mirror pods that a kubelet would create.
create_mirror_pod() {
  api /api/v1/namespaces/kube-system/pods --output /dev/null --data @- <<EOF
{
  "metadata": {
    "name": "etcd-cp$1",
    "labels": { "component": "etcd", "tier": "control-plane" },
    "annotations": {
      "kubernetes.io/config.mirror": "none",
      "kubeadm.kubernetes.io/etcd.advertise-client-urls": "https://10.99.0.$1:2379"
    }
  },
  "spec": { "nodeName": "cp$1", "containers": [{ "name": "etcd", "image": "none" }] }
}
EOF
}

cat > init.yaml <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: { advertiseAddress: 10.99.0.1 }
nodeRegistration: { name: cp1, criSocket: "unix:///run/none.sock" }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output short | grep -o '^v[0-9.]*')
controlPlaneEndpoint: 10.99.0.1:6443
encryptionAlgorithm: ECDSA-P256
EOF
init() { kubeadm init phase "$@" --config init.yaml >> init.log; }
init certs all
init kubeconfig all
init etcd local
init control-plane apiserver
cp -r /etc/kubernetes/pki pki1
cp /etc/kubernetes/super-admin.conf admin.conf
sed -n 's/.*client-certificate-data: //p' admin.conf | base64 --decode > admin.crt
sed -n 's/.*client-key-data: //p' admin.conf | base64 --decode > admin.key
start member1.log "$SERVER_PROGRAM" $(flags_of etcd 1)
start apiserver.log kube-apiserver $(flags_of kube-apiserver 1)
await api /readyz
# The last step of this phase waits for a node, which never registers.
start upload.log kubeadm init phase upload-config all --config init.yaml
await api /api/v1/namespaces/kube-system/configmaps/kubelet-config
init bootstrap-token
create_mirror_pod 1

for i in 2 3; do
  cat > join.yaml <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
discovery: { file: { kubeConfigPath: $PWD/admin.conf } }
controlPlane: { localAPIEndpoint: { advertiseAddress: 10.99.0.$i } }
nodeRegistration: { name: cp$i, criSocket: "unix:///run/none.sock" }
EOF
  rm /etc/kubernetes/pki/{apiserver*,etcd/server*,etcd/peer*} /etc/kubernetes/manifests/etcd.yaml
  kubeadm join phase control-plane-prepare certs --config join.yaml > "join$i.log"
  cp -r /etc/kubernetes/pki "pki$i"
  kubeadm join phase etcd-join --config join.yaml >> "join$i.log" &
  joining=$!
  await test -s /etc/kubernetes/manifests/etcd.yaml
  start "member$i.log" "$SERVER_PROGRAM" $(flags_of etcd "$i")
  wait "$joining"
  create_mirror_pod "$i"
done

curl --fail --silent --noproxy '*' --cacert pki1/etcd/ca.crt --cert pki1/apiserver-etcd-client.crt \
  --key pki1/apiserver-etcd-client.key https://10.99.0.1:2379/v3/cluster/member/list --data '{}' > members.json
voters=$(node -p 'JSON.parse(fs.readFileSync("members.json")).members.filter((m) => m.name && !m.isLearner).length')
echo "$voters voters"
test "$voters" = 3

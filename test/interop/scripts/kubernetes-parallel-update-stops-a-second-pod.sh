#!/usr/bin/env bash
# Guessed:  podManagementPolicy affects only scaling, so a rolling update of a StatefulSet never has two pods down; or
#           else a PodDisruptionBudget with maxUnavailable: 1 prevents that.
# Real:     with Parallel, the update deletes the healthy last pod while the first is not ready, although the budget
#           allows no disruption. With OrderedReady, it waits.
# Versions: kube-apiserver and kube-controller-manager 1.34.3 (conda-forge). There is no kubelet: the script reports
#           the status of the pods.
# Matters:  a quorum system needs Parallel, because no pod is ready before a majority runs. An update then stops two
#           of its three pods.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/tools" --channel conda-forge \
  kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 >/dev/null
export PATH=$folder/tools/bin:$PATH KUBECONFIG=$folder/config KUBECACHEDIR=$folder/cache
kube-controller-manager --version

eventually() {
  for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done
  echo "timed out: $*" >&2
  return 1
}
port=$((20000 + RANDOM % 10000))
etcd --listen-client-urls http://127.0.0.1:$port --advertise-client-urls http://127.0.0.1:$port \
  --listen-peer-urls http://127.0.0.1:$((port + 1)) >etcd.log 2>&1 &
openssl genrsa -out key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens
kube-apiserver --etcd-servers=http://127.0.0.1:$port --bind-address=127.0.0.1 --secure-port=$((port + 2)) --cert-dir=certs \
  --advertise-address=192.0.2.1 --service-cluster-ip-range=10.96.0.0/24 --token-auth-file=tokens \
  --service-account-key-file=key --service-account-signing-key-file=key --service-account-issuer=https://localhost \
  --disable-admission-plugins=ServiceAccount >apiserver.log 2>&1 &
{
  kubectl config set-cluster local --server=https://127.0.0.1:$((port + 2)) --insecure-skip-tls-verify
  kubectl config set-credentials admin --token="$token"
  kubectl config set-context local --cluster=local --user=admin
  kubectl config use-context local
} >/dev/null
eventually kubectl get namespace default
kube-controller-manager --kubeconfig=config --controllers=statefulset,disruption --leader-elect=false --secure-port=0 \
  >controller.log 2>&1 &

report() {
  kubectl patch pod "$1" --subresource=status \
    --patch '{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"'"$2"'"}]}}'
}
has() { [ "$(kubectl get "$1" --output "jsonpath={$2}")" = "$3" ]; }

# Prints what an update does to the last pod while the first is not ready.
update() {
  local name=${1,,}
  kubectl apply --filename - >/dev/null <<EOF
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: $name }
spec:
  replicas: 3
  podManagementPolicy: $1
  selector: { matchLabels: { app: $name } }
  template:
    metadata: { labels: { app: $name } }
    spec: { containers: [{ name: main, image: old }] }
EOF
  kubectl create poddisruptionbudget "$name" --selector "app=$name" --max-unavailable 1 >/dev/null
  for index in 0 1 2; do eventually report "$name-$index" True || return; done
  eventually has "pdb/$name" .status.disruptionsAllowed 1 || return
  report "$name-0" False >/dev/null
  eventually has "pdb/$name" .status.disruptionsAllowed 0 || return
  eventually has "statefulset/$name" .status.readyReplicas 2 || return
  local before
  before=$(kubectl get pod "$name-2" --output 'jsonpath={.metadata.uid}')
  kubectl set image "statefulset/$name" main=new >/dev/null
  # The controller records the generation after it has acted on it.
  eventually has "statefulset/$name" .status.observedGeneration 2 || return
  if has "pod/$name-2" .metadata.uid "$before" 2>/dev/null; then echo kept; else echo deleted; fi
}
ordered=$(update OrderedReady)
parallel=$(update Parallel)
echo "pod 0 is not ready, and the budget allows no disruption"
echo "OrderedReady: the healthy pod 2 is $ordered"
echo "Parallel:     the healthy pod 2 is $parallel"
[ "$ordered $parallel" = 'kept deleted' ]

#!/usr/bin/env bash
# Tests rolling updates of the Helm chart against a real API server and the real StatefulSet and disruption controllers.
# No container runs: the script sets the pods' readiness as a kubelet would, and runs the rollout controller with the
# chart's service account.
#
#   tests/helm-rollout.sh [PROGRAM]     by default the one that `make dev` builds
set -euo pipefail
cd "$(dirname "$0")/.."

program=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/debug/conclave}")
# This release's chart uses the RollingUpdate strategy.
released=96c3294
folder=$(mktemp -d)
# Without a kubelet, an evicted pod is replaced at once. If the disruption controller misses that, it counts the new pod as
# disrupted for two minutes.
patience_s=180
source tests/support/steps.sh
command -v kube-apiserver >/dev/null || PATH="$(scripts/install-kubernetes-deps):$PATH"
export KUBECONFIG=$folder/kubeconfig
processes=()
trap '[ $? -eq 0 ] || print_state; kill -9 "${processes[@]}" 2>/dev/null; rm -rf "$folder"' EXIT

main() {
  start_control_plane
  step "install the released chart"
  git archive "$released" deployment/helm | tar -x -C "$folder"
  helm install conclave "$folder/deployment/helm/conclave" >/dev/null
  for pod in 0 1 2; do eventually set_ready $pod True; done
  eventually is_rolled_out

  step "one command upgrades it completely"
  helm upgrade conclave deployment/helm/conclave --reuse-values --set image.tag=new >/dev/null
  start_rollout_controller
  for pod in 2 1 0; do replaced $pod; done
  eventually is_rolled_out

  step "an update that does not start takes down one pod only"
  helm upgrade conclave deployment/helm/conclave --reuse-values --set image.tag=broken >/dev/null
  eventually is_updated 2
  logs "waits until these pods are ready: conclave-2"
  expect "True True" "$(readiness 0 1)"
  helm upgrade conclave deployment/helm/conclave --reuse-values --set image.tag=repaired >/dev/null
  for pod in 2 1 0; do replaced $pod; done

  step "a restart pauses while a pod is down, and then continues"
  set_ready 0 False
  kubectl rollout restart statefulset/conclave
  eventually is_updated 0
  logs "waits until these pods are ready: conclave-0"
  expect "True True" "$(readiness 1 2)"
  for pod in 0 2 1; do replaced $pod; done
  eventually is_rolled_out
  step passed
}

print_state() {
  tail -n 20 "$folder/rollout.log" "$folder/controllers.log" || true
  kubectl get pods,poddisruptionbudgets --request-timeout 5s --output yaml || true
}

background() {
  local name=$1
  shift
  "$@" >>"$folder/$name.log" 2>&1 &
  processes+=($!)
  disown
}

start_control_plane() {
  local clients peers port
  read -r clients peers port < <(python3 -c 'import socket
print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]])')
  server=https://127.0.0.1:$port
  echo 'admin-token,admin,1,system:masters' >"$folder/tokens"
  openssl genrsa -out "$folder/accounts.key" 2048
  background etcd etcd --data-dir "$folder/etcd" --unsafe-no-fsync --listen-peer-urls "http://127.0.0.1:$peers" \
    --listen-client-urls "http://127.0.0.1:$clients" --advertise-client-urls "http://127.0.0.1:$clients"
  background api kube-apiserver --etcd-servers "http://127.0.0.1:$clients" --bind-address 127.0.0.1 --secure-port "$port" \
    --advertise-address 127.0.0.1 --endpoint-reconciler-type none --cert-dir "$folder/tls" --authorization-mode RBAC \
    --token-auth-file "$folder/tokens" --service-account-key-file "$folder/accounts.key" \
    --service-account-signing-key-file "$folder/accounts.key" --service-account-issuer https://issuer.invalid \
    --service-cluster-ip-range 10.99.0.0/24
  eventually test -s "$folder/tls/apiserver.crt"
  kubectl config set-cluster test --server "$server" --certificate-authority "$folder/tls/apiserver.crt"
  kubectl config set-credentials admin --token admin-token
  kubectl config set-context test --cluster test --user admin
  kubectl config use-context test
  eventually kubectl get namespace default
  background controllers kube-controller-manager --kubeconfig "$KUBECONFIG" --controllers statefulset,disruption \
    --leader-elect=false --secure-port 0
}

start_rollout_controller() {
  local arguments
  mkdir "$folder/account"
  kubectl create token conclave-rollout >"$folder/account/token"
  cp "$folder/tls/apiserver.crt" "$folder/account/ca.crt"
  echo default >"$folder/account/namespace"
  read -ra arguments <<<"$(get deployment/conclave-rollout '{.spec.template.spec.containers[0].args[*]}')"
  background rollout "$program" "${arguments[@]}" --kubernetes "$server" --account-dir "$folder/account"
}

get() { kubectl get "$1" --output "jsonpath=$2"; }

set_ready() {
  kubectl patch pod "conclave-$1" --subresource status --type merge \
    --patch '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "'"$2"'"}]}}'
}

readiness() {
  local pod states=()
  for pod in "$@"; do states+=("$(get "pod/conclave-$pod" '{.status.conditions[?(@.type=="Ready")].status}')"); done
  echo "${states[*]}"
}

is_updated() {
  local generation
  generation=$(get statefulset/conclave '{.metadata.generation}')
  [ "$(get statefulset/conclave '{.status.observedGeneration} {.status.updateRevision}')" = \
    "$generation $(get "pod/conclave-$1" '{.metadata.labels.controller-revision-hash}')" ]
}

is_rolled_out() { [ "$(get statefulset/conclave '{.status.updatedReplicas} {.status.readyReplicas}')" = "3 3" ]; }

# Waits until this pod is replaced, checks that the other two are ready, and marks it ready.
replaced() {
  eventually is_updated "$1"
  expect "True True" "$(readiness $((($1 + 1) % 3)) $((($1 + 2) % 3)))"
  set_ready "$1" True
}

last_message_has() { tail -n 1 "$folder/rollout.log" | grep -F "$1"; }
logs() { eventually last_message_has "$1"; }

main

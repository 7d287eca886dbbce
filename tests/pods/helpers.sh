# shellcheck shell=bash
# What the chapters share.
version=$(holdfast --version | awk 'NR == 1 { print $2 }')
# shellcheck disable=SC2034
previous=$(dpkg-deb --field "$(printf '%s\n' "$PACKAGES"/holdfast_*.deb | sort --version-sort | head -1)" Version)
chart=${CHART:-$HERE/../../cluster/helm/holdfast}
# shellcheck disable=SC2034
examples=$HERE/../../cluster/helm/examples

operator() { kubectl exec holdfast-c-30 -- holdfast "$@"; }
application() { kubectl exec "$1" -- holdfast "${@:2}"; }
upgrade_without_rollout() { helm upgrade holdfast "$chart" --values "$HERE/values.yaml" --timeout 20m "$@" >/dev/null; }
upgrade() { upgrade_without_rollout --set rollout.enabled=true "$@" && kubectl logs job/holdfast-rollout; }
# Takes a path of jq, and gives it for each node's pod.
pods() { kubectl get pods --selector app.kubernetes.io/name=holdfast --output json | jq --raw-output "[.items[] | $1] | sort | join(\" \")"; }
tags() { pods '.spec.containers[0].image | split(":")[1]'; }
members() { operator cluster status --output json | jq --raw-output '[.. | .members? // empty][0] | map("\(.node_id):\(.role)") | join(" ")'; }

# Takes a path of jq, and gives it for each data claim.
claims() { kubectl get pvc --selector holdfast/group --output json | jq --raw-output "[.items[] | $1] | sort | join(\" \")"; }
template_sizes() { kubectl get statefulsets --output jsonpath='{..volumeClaimTemplates..storage}'; }
# Gives the values of the test as JSON, changed by a filter of jq.
values() {
    { echo -e 'apiVersion: v1\nkind: Values' && cat "$HERE/values.yaml"; } | as_json - |
        jq "del(.apiVersion, .kind, .metadata) | .rollout.enabled = true | $1"
}
as_json() { kubectl annotate --local --filename "$1" none- --output json; }

# Takes what a command must print, and the command.
prints() {
    local found
    found=$("${@:2}") && [[ $found == "$1" ]] && return
    echo "'${*:2}' printed '$found' instead of '$1'" && return 1
}
# Takes words of the error, and a command that must fail.
refused() {
    if "${@:2}" &>refusal; then echo "'${*:2}' succeeded" && return 1; fi
    grep --max-count 1 -- "$1" refusal || { cat refusal && return 1; }
}

# Starts a pod with its own service account. Takes its name, a source of /identity, its variables and its script.
client() {
    kubectl create serviceaccount "$1"
    kubectl create --filename - <<END
apiVersion: v1
kind: Pod
metadata: { name: $1 }
spec:
  serviceAccountName: $1
  restartPolicy: Never
  enableServiceLinks: false
  securityContext: { runAsNonRoot: true, runAsUser: 10002, seccompProfile: { type: RuntimeDefault } }
  volumes: [{ name: identity, projected: { sources: [configMap: { name: authority }, $2] } }]
  containers:
    - name: client
      image: localhost/holdfast:$version
      command: [bash, -c, $(jq --raw-input --slurp <<<"$4")]
      resources: { requests: { cpu: 200m } }
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumeMounts: [{ name: identity, mountPath: /identity }]
      env: [$3, { name: HOLDFAST_TLS_CA, value: /identity/ca.crt }, { name: HOLDFAST_ENDPOINTS,
        value: "$(echo holdfast-{a-10,b-20,c-30}.holdfast-nodes.accounts.svc.cluster.local:7100 | tr ' ' ,)" }]
END
    kubectl wait --for condition=Ready --timeout 5m "pod/$1"
}
# Takes a name, the directory of a CA, and a script.
client_with_certificate() {
    holdfast cert create-client "$1" --dir "$2" >/dev/null
    kubectl create secret tls "$1" --cert "$2/$1.pem" --key "$2/$1.key"
    client "$1" "secret: { name: $1 }" \
        '{ name: HOLDFAST_TLS_CERT, value: /identity/tls.crt }, { name: HOLDFAST_TLS_KEY, value: /identity/tls.key }' "$3"
}

#!/usr/bin/env bash
# The life of a release, under a writer whose calls must not fail. Arguments name the chapters to run.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"
version=$(holdfast --version | awk 'NR == 1 { print $2 }')
five=regions.eu.groups.a.count=2,regions.eu.groups.b.count=2

operator() { kubectl exec holdfast-c-30 -- holdfast "$@"; }
application() { kubectl exec "$1" -- holdfast "${@:2}"; }
upgrade() {
    helm upgrade holdfast "$HERE/../../cluster/helm/holdfast" --values "$HERE/values.yaml" --timeout 20m \
        --set rollout.enabled=true "$@" >/dev/null && kubectl logs job/holdfast-rollout
}
# Takes a path of jq, and gives it for each node's pod.
pods() { kubectl get pods --selector app.kubernetes.io/name=holdfast --output json | jq --raw-output "[.items[] | $1] | sort | join(\" \")"; }
tags() { pods '.spec.containers[0].image | split(":")[1]'; }
members() { operator cluster status --output json | jq --raw-output '[.. | .members? // empty][0] | map("\(.node_id):\(.role)") | join(" ")'; }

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
# Takes a name, the directory of an authority, and a script.
client_with_certificate() {
    holdfast cert create-client "$1" --dir "$2" >/dev/null
    kubectl create secret tls "$1" --cert "$2/$1.pem" --key "$2/$1.key"
    client "$1" "secret: { name: $1 }" \
        '{ name: HOLDFAST_TLS_CERT, value: /identity/tls.crt }, { name: HOLDFAST_TLS_KEY, value: /identity/tls.key }' "$3"
}

make_secrets() {
    mkdir ours company
    holdfast cert create-ca --dir ours
    holdfast cert create-ca --dir company
    holdfast cert create-node '*.holdfast-nodes.accounts.svc.cluster.local' holdfast.accounts.svc --dir ours --file node
    holdfast key create root.key
    kubectl create secret generic nodes --from-file tls.crt=ours/node.pem,tls.key=ours/node.key,ca.crt=ours/ca.pem
    kubectl create secret generic keys --from-file root.key
    kubectl create configmap authority --from-file ca.crt=ours/ca.pem
    kubectl create secret generic company --from-file company/ca.pem
} >/dev/null

install_0_4_0() {
    git -C "$HERE/../.." archive 0988efc8 cluster | tar --extract
    helm install holdfast cluster/helm/holdfast --values "$HERE/values.yaml" --wait --wait-for-jobs --timeout 10m >/dev/null
    prints '10:VOTER 20:VOTER 30:VOTER' members
    prints '0.4.0 0.4.0 0.4.0' tags
}

start_writing() { client_with_certificate writer ours "$(<"$HERE/writer.sh")"; }

upgrade_the_release() {
    upgrade
    prints "$version $version $version" tags
    operator cluster upgrade --finalize
}

grow() {
    upgrade --set "$five"
    prints '10:VOTER 11:VOTER 20:VOTER 21:VOTER 30:VOTER' members
}

shrink() {
    operator cluster transfer 11
    upgrade
    prints '10:VOTER 20:VOTER 30:VOTER' members
    refused 'kubectl delete pvc data-holdfast-a-11 data-holdfast-b-21' upgrade --set "$five"
    kubectl delete pvc data-holdfast-{a-11,b-21}
}

repeat() {
    local before
    before=$(pods .metadata.uid)
    upgrade
    prints "$before" pods .metadata.uid
}

roll_back_a_bad_image() {
    refused 'this image is broken' upgrade --set image.tag=bad,rollout.wait=60s
    prints "$version $version bad" tags
    prints '' kubectl get roles --output name
    helm rollback holdfast --timeout 20m
    kubectl logs job/holdfast-rollout
    prints "$version $version $version" tags
}

use_the_identities_of_the_company() {
    upgrade --set tokens.kubernetes.enabled=true,tls.ca.configMap=authority,tls.clientCa.secret=company,tls.clientCa.key=ca.pem
    operator access set '*.holdfast-nodes.accounts.svc.cluster.local=operator' writer=application,pipeline billing=reader '*=' \
        token:k8s:system:serviceaccount:accounts:checkout=application
    for name in checkout stranger; do
        client "$name" 'serviceAccountToken: { path: token, audience: holdfast }' \
            '{ name: HOLDFAST_TOKEN_FILE, value: /identity/token }' 'sleep infinity'
    done
    application checkout account create --id ada --email ada@example.com
    refused ROLE_MISSING application stranger account get ada
    refused audience application checkout account get ada --token-file /var/run/secrets/kubernetes.io/serviceaccount/token
    refused 'exit code 8' kubectl exec checkout -- env --unset HOLDFAST_TOKEN_FILE holdfast account get ada
    client_with_certificate billing company 'sleep infinity'
    application billing account get ada
}

read_back() {
    kubectl exec writer -- touch /tmp/stop
    eventually kubectl exec writer -- test -e /tmp/stopped
    kubectl logs writer >written
    if grep --before-context 4 ^FAILED written; then return 1; fi
    application writer account list --limit 0 --output json | jq --raw-output '.name | split("/")[-1]' | sort >stored
    sed -n 's/^created //p' written | sort >acknowledged
    prints '' comm -23 acknowledged stored
    prints "$(grep '^{' written | jq --slurp 'map(.all.count) | add')" grep --count ^bench- stored
    test -s acknowledged
    echo "No call failed, and all $(wc --lines <stored) accounts are there."
}

install_anew() {
    helm uninstall holdfast --wait
    kubectl delete pvc --all
    helm install holdfast "$HERE/../../cluster/helm/holdfast" --values "$HERE/values.yaml" --timeout 10m --set rollout.enabled=true >/dev/null
    operator account create --id first
}

explain() {
    kubectl get pods --output wide
    for pod in $(kubectl get pods --output name); do kubectl logs "$pod" &>"$CACHE/logs/${pod/\//-}.log" || true; done
    echo "The chapter $chapter failed. The logs are in $CACHE/logs."
}

(($#)) || set -- make_secrets install_0_4_0 start_writing upgrade_the_release grow shrink repeat roll_back_a_bad_image \
    use_the_identities_of_the_company read_back install_anew
trap explain EXIT
for chapter; do
    echo "--> $chapter, after $SECONDS seconds"
    "$chapter"
done
trap - EXIT

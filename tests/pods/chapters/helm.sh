# shellcheck shell=bash
# The life of a release under Helm, with a writer whose calls must not fail.
: "${version:?}" "${previous:?}" "${chart:?}"
five=regions.eu.groups.a.count=2,regions.eu.groups.b.count=2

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

install_the_previous_release() {
    tar --extract --file "$PACKAGES/previous.tar"
    helm install holdfast cluster/helm/holdfast --values "$HERE/values.yaml" --wait --wait-for-jobs --timeout 10m >/dev/null
    prints '10:VOTER 20:VOTER 30:VOTER' members
    prints "$previous $previous $previous" tags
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

# Leaves only the Secrets, for the chapters that begin with an installation.
remove_the_release() {
    helm uninstall holdfast --wait --ignore-not-found
    kubectl delete jobs,pods --all
    kubectl delete pvc --selector holdfast/group
}

install_anew() {
    remove_the_release
    helm install holdfast "$chart" --values "$HERE/values.yaml" --timeout 10m --set rollout.enabled=true >/dev/null
    operator account create --id first
}

replace_a_pod_that_cannot_rejoin() {
    upgrade_without_rollout --set image.tag=isolated
    kubectl delete pvc/data-holdfast-b-20 pod/holdfast-b-20
    eventually node_20_waits_to_join
    upgrade
    prints "$version $version $version" tags
    prints '10:VOTER 30:VOTER 1000020:VOTER' members
}
node_20_waits_to_join() { [[ $(operator cluster status) == *NODE_REBUILT* ]]; }

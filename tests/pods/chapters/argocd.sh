# shellcheck shell=bash
# The example Application under Argo CD's application controller and repository server. It tracks
# resources by label, which is the default before Argo CD 3.
: "${version:?}" "${chart:?}" "${examples:?}"

argocd_kubectl() { kubectl --namespace argocd "$@"; }
commit() { git -C "$1" add --all && git -C "$1" -c user.name=test -c user.email=test@example.com commit --quiet --message "$2"; }

start_argocd() {
    kubectl apply --server-side --filename "$CACHE/controllers/argocd" >/dev/null
    kubectl wait --for condition=Established --timeout 5m crd --all >/dev/null
    kubectl create namespace argocd
    argocd_kubectl create configmap argocd-cm --from-literal application.resourceTrackingMethod=label
    argocd_kubectl create secret generic argocd-secret --from-literal server.secretkey=made-up
    argocd_kubectl label configmap/argocd-cm secret/argocd-secret app.kubernetes.io/part-of=argocd
    argocd_kubectl create --filename - <<<'{ "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": { "name": "default" },
        "spec": { "sourceRepos": ["*"], "destinations": [{ "server": "*", "namespace": "*" }] } }'
    daemon redis redis-server --bind 127.0.0.1 --save ''
    local -x ARGOCD_FAKE_IN_CLUSTER=true ARGOCD_GPG_ENABLED=false ARGOCD_EXEC_TIMEOUT=5m ARGOCD_ASK_PASS_SOCK=/run/ask-pass.sock
    daemon argocd-repositories argocd argocd-repo-server --address 127.0.0.1 --redis 127.0.0.1:6379 --disable-tls
    daemon argocd argocd argocd-application-controller --namespace argocd --redis 127.0.0.1:6379 \
        --repo-server 127.0.0.1:8081 --repo-server-plaintext
}

# Takes a filter of jq for the values, commits them, and makes Argo CD look at both repositories.
argocd_commit() {
    local backup='{ claim: "backups", verify: { schedule: "0 0 29 2 *" } }'
    values ".image.tag = \"$version\" | .init = false | .backup = $backup | $1" >settings.git/values.yaml
    commit settings.git "$1"
    argocd_kubectl annotate applications --all --overwrite argocd.argoproj.io/refresh=hard
}
# Takes a filter of jq that must hold for the sync of the newest commit.
argocd_reports() {
    argocd_kubectl get application holdfast --output json | jq --exit-status --arg commit "$(git -C settings.git rev-parse HEAD)" \
        ".status.operationState | select(.syncResult.revisions[1] == \$commit) | $1"
}
argocd_has_synced() { argocd_reports '.phase == "Succeeded"'; }
argocd_has_failed() { argocd_reports '.phase == "Failed" or .retryCount > 0'; }
# After this, a commit starts a sync with retries of its own.
argocd_has_given_up() { argocd_reports '.phase == "Failed"'; }

argocd_upgrades_the_previous_chart() {
    remove_the_release
    # Only Helm would delete these marks of the earlier release.
    kubectl delete configmaps --selector app.kubernetes.io/instance=holdfast
    # The new cluster has the ID of an earlier one.
    rm -rf backups/*
    start_argocd
    for repository in holdfast settings; do git init --quiet --initial-branch main $repository.git; done
    tar --extract --file "$PACKAGES/previous.tar" --directory holdfast.git
    commit holdfast.git previous
    argocd_commit '.init = true'
    as_json "$examples/argocd.yaml" | jq --arg work "file://$WORK" '.metadata.finalizers = ["resources-finalizer.argocd.argoproj.io"] |
        .spec.sources[] |= (.targetRevision = "main" | .repoURL |= sub("https://git.example"; $work))' | argocd_kubectl create --filename -
    eventually argocd_has_synced
    operator account create --id argocd

    rm -r holdfast.git/cluster/helm/holdfast
    cp --recursive --dereference "$chart" holdfast.git/cluster/helm/holdfast
    commit holdfast.git today
    argocd_commit .
    eventually argocd_has_synced
}

argocd_reverts_a_bad_image() {
    argocd_commit '.image.tag = "bad" | .rollout.wait = "45s"'
    eventually argocd_has_failed
    prints "$version $version bad" tags
    operator account get argocd
    argocd_commit .
    eventually argocd_has_synced
    prints "$version $version $version" tags
}

# Takes the seconds between the CronJob's last success and its last start. Argo CD calls it degraded
# unless that is 0.
last_verified() {
    kubectl patch cronjob holdfast-verify --subresource status --type merge --patch "$(jq --null-input --argjson before "$1" \
        'now as $now | { status: { lastScheduleTime: ($now | todate), lastSuccessfulTime: ($now - $before | todate) } }')"
}

argocd_outlasts_a_failed_verification() {
    last_verified 3600
    argocd_commit '.podLabels.round = "2"'
    eventually prints '2 2 2' pods .metadata.labels.round
    last_verified 0
    argocd_commit '.podLabels.round = "2" | .commonLabels.verified = "yes"'
    eventually argocd_has_synced
}

argocd_refuses_a_load() {
    local before
    before=$(pods .metadata.uid)
    argocd_commit '.load = { node: 10, file: "/mnt/input/accounts.jsonl" }'
    eventually argocd_reports '.syncResult.resources[] | select(.name == "holdfast-stopped") | .hookPhase == "Failed"'
    eventually argocd_has_given_up
    prints "$before" pods .metadata.uid
    operator account get argocd
}

argocd_refuses_another_cluster() {
    argocd_commit '.clusterId = "0e7a1c52-3b9d-4c6e-8f10-2a4b6c8d0e1f" | .dataDirectory = "data-2"'
    eventually argocd_reports '.syncResult.resources[] | select(.name == "holdfast-same-cluster") | .hookPhase == "Failed"'
    eventually argocd_has_given_up
    kubectl get configmap holdfast-a --output jsonpath='{.data}' | grep --quiet 5f1f8f5e
    operator account get argocd
}

argocd_enlarges_volumes() {
    local before
    before=$(pods .metadata.uid)
    argocd_commit '.podLabels.round = "2" | .storage.size = "60Gi"'
    eventually argocd_reports '.syncResult.resources[] | select(.name == "holdfast-a" and .kind == "StatefulSet") | .status == "SyncFailed"'
    kubectl delete statefulsets --selector app.kubernetes.io/instance=holdfast --cascade=orphan
    # The retries may be used up, and another commit starts a sync in any case.
    argocd_commit '.podLabels.round = "2" | .storage.size = "60Gi" | .commonLabels.size = "60"'
    eventually argocd_has_synced
    prints '60Gi 60Gi 60Gi' template_sizes
    prints "$before" pods .metadata.uid
    prints 'null null null' claims '.metadata.deletionTimestamp | tostring'
}

argocd_keeps_the_claims() {
    argocd_kubectl delete application holdfast --timeout 10m
    prints '' kubectl get statefulsets --output name
    prints 'null null null' claims '.metadata.deletionTimestamp | tostring'
}

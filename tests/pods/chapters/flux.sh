# shellcheck shell=bash
# The example HelmRelease under Flux's helm-controller. The test stands in for source-controller.
: "${version:?}" "${chart:?}" "${examples:?}"

start_flux() {
    kubectl apply --server-side --filename "$CACHE/controllers/flux" >/dev/null
    kubectl wait --for condition=Established --timeout 5m crd --all >/dev/null
    # The artifact of a GitRepository has only regular files.
    mkdir -p artifacts
    (cd "$chart/.." && find "$(basename "$chart")" -type f | tar --create --gzip --files-from -) >artifacts/chart.tgz
    helm template artifacts/chart.tgz --values "$HERE/values.yaml" --set monitoring.enabled=true >/dev/null
    daemon artifacts python3 -m http.server --bind 127.0.0.1 --directory artifacts 9090
    daemon flux helm-controller --metrics-addr 0 --health-addr 127.0.0.1:9440
}

publish_the_chart() {
    eventually kubectl get helmchart accounts-holdfast
    kubectl patch helmchart accounts-holdfast --subresource status --type merge --patch "$(jq --null-input \
        --arg version "$version" --arg sum "$(sha256sum artifacts/chart.tgz)" '(now | todate) as $now | { status: {
            observedGeneration: 1,
            conditions: [{ type: "Ready", status: "True", reason: "Succeeded", message: "", lastTransitionTime: $now }],
            artifact: { url: "http://127.0.0.1:9090/chart.tgz", path: "chart.tgz", revision: $version,
                digest: ("sha256:" + $sum[:64]), lastUpdateTime: $now } } }')"
}

# Takes filters of jq for the values, and for the spec of the HelmRelease.
flux_apply() {
    as_json "$examples/flux.yaml" | jq --argjson values "$(values "$1")" 'select(.kind == "HelmRelease") | .spec |= (
        .values = $values | .driftDetection.mode = "enabled" | .interval = "20s" |
        (.install, .upgrade).strategy.retryInterval = "20s" | '"${2:-.})" | kubectl apply --filename -
}
# Takes the reason that the HelmRelease must give for its current spec.
flux_reports() {
    kubectl get helmrelease holdfast --output json | jq --exit-status --arg reason "$1" '.metadata.generation as $now |
        .status.conditions[] | select(.type == "Released" and .observedGeneration == $now) | .reason == $reason'
}

flux_retries_a_failed_installation() {
    remove_the_release
    start_flux
    # No pod can start before this Secret exists.
    flux_apply '.rootKey.secret = "late"' '.install.timeout = "15s"'
    publish_the_chart
    eventually flux_reports InstallFailed
    eventually kubectl get configmap holdfast.settings
    kubectl create secret generic late --from-file root.key
    eventually flux_reports UpgradeSucceeded
    operator account create --id flux
}

flux_reverts_a_bad_image() {
    flux_apply '.rootKey.secret = "late" | .image.tag = "bad" | .rollout.wait = "45s"'
    eventually flux_reports UpgradeFailed
    prints "$version $version bad" tags
    operator account get flux
    flux_apply '.rootKey.secret = "late"'
    eventually flux_reports UpgradeSucceeded
    prints "$version $version $version" tags
    # The cluster exists, so no upgrade may bootstrap it again.
    prints '' kubectl get jobs --field-selector metadata.name!=holdfast-rollout --output name
}

flux_cannot_roll_back_to_a_stop() {
    local remediation='.upgrade = { remediation: { remediateLastFailure: true } }'
    flux_apply '.rootKey.secret = "late" | .stopped = true'
    eventually prints '' tags
    eventually flux_reports UpgradeSucceeded
    # The rollout gives up, because node 30 cannot start.
    kubectl cordon c
    flux_apply '.rootKey.secret = "late" | .rollout.wait = "60s"' "$remediation"
    eventually kubectl wait helmrelease/holdfast --timeout 0 --for 'jsonpath={.status.conditions[?(@.type=="Remediated")].reason}=RollbackFailed'
    eventually kubectl exec holdfast-a-10 -- holdfast account get flux
    kubectl uncordon c
    flux_apply '.rootKey.secret = "late"'
    eventually flux_reports UpgradeSucceeded
    operator account get flux
}

flux_enlarges_volumes() {
    local before
    before=$(pods .metadata.uid)
    flux_apply '.rootKey.secret = "late" | .storage.size = "60Gi"'
    eventually flux_reports UpgradeFailed
    kubectl delete statefulsets --selector app.kubernetes.io/instance=holdfast --cascade=orphan
    eventually flux_reports UpgradeSucceeded
    prints '60Gi 60Gi 60Gi' template_sizes
    prints "$before" pods .metadata.uid
}

flux_uninstalls() {
    kubectl delete helmrelease holdfast --timeout 10m
    eventually prints '' tags
    prints 'null null null' claims '.metadata.deletionTimestamp | tostring'
}

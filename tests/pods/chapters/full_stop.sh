# shellcheck shell=bash
# A cluster with data that is too old for a rolling upgrade.
: "${version:?}" "${previous:?}" "${chart:?}"

cluster_level() { operator cluster status --output json | jq '[.nodes[].shards[0].feature_level] | max'; }

# The rules in the backup give the role `operator` only to ops.internal, and not to the chart's jobs.
clear_the_access_rules() {
    kubectl exec --stdin holdfast-a-10 -- tee /tmp/ops.pem <ours/ops.internal.pem &&
        kubectl exec --stdin holdfast-a-10 -- tee /tmp/ops.key <ours/ops.internal.key &&
        application holdfast-a-10 access clear --tls-cert /tmp/ops.pem --tls-key /tmp/ops.key
}

# The stored directories of old releases have loopback addresses, which pods cannot use. So the
# previous release restores an old backup, which leaves the cluster below this release's floor.
install_an_old_cluster() {
    remove_the_release
    rm -rf backups/*
    tar --extract --file "$HERE/../released/0.2.0/backups.tar.gz"
    chmod --recursive a+rwX backups
    helm install holdfast "$chart" --values "$HERE/values.yaml" --timeout 10m \
        --set "image.tag=$previous,backup.claim=backups,restore.node=10,restore.acceptDataLoss=true" >/dev/null
    eventually restore_has_ended
    prints Complete restore_jobs --output jsonpath='{.items[0].status.conditions[-1].type}'
    upgrade_without_rollout --set "image.tag=$previous"
    holdfast cert create-client ops.internal --dir ours >/dev/null
    eventually clear_the_access_rules
    eventually prints '10:VOTER 20:VOTER 30:VOTER' members
    operator account create --id before-the-stop
}

upgrade_by_a_full_stop() {
    local before level
    before=$(pods .metadata.uid)
    level=$(cluster_level)
    refused 'serves only from level' upgrade
    prints "$before" pods .metadata.uid

    upgrade_without_rollout --set stopped=true
    eventually prints '' tags
    upgrade
    prints "$version $version $version" tags
    test "$(cluster_level)" -gt "$level"
    operator account get ada1
    operator account get before-the-stop
    operator account create --id after-the-stop
}

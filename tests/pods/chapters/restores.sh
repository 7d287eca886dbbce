# shellcheck shell=bash
# A restore after the log archive has failed, and the rollout that follows it.
restored=backup.claim=backups,clusterId=0e7a1c52-3b9d-4c6e-8f10-2a4b6c8d0e1f,dataDirectory=data-2

restore_jobs() { kubectl get jobs --selector app.kubernetes.io/component=restore "$@"; }
has_backup() { operator backup list /mnt/backups --output json | jq --exit-status '.backups[] | select(.complete and .log_until)'; }

# Takes how long the restore waits for the archive, and prints how its job has ended.
restore() {
    local old=5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11
    upgrade_without_rollout --set "$restored,restore.node=10,restore.wait=$1,restore.args={--replace,--fence,$old}"
    eventually restore_has_ended
    kubectl logs "$(restore_jobs --output name)" | tee restore.log >&2
    restore_jobs --output jsonpath='{.items[0].status.conditions[-1].type}'
}
restore_has_ended() { [[ $(restore_jobs --output jsonpath='{..conditions[*].type}') =~ Complete|Failed ]]; }

restore_after_a_failed_archive() {
    upgrade --set backup.claim=backups,config.backup.log_interval_seconds=2
    eventually has_backup
    # The nodes cannot withdraw the records of this clean shutdown, which call the archive complete.
    upgrade_without_rollout --set backup.claim=backups,stopped=true
    eventually prints '' tags
    chmod 0 backups
    upgrade --set backup.claim=backups
    operator account create --id last
    upgrade_without_rollout --set backup.claim=backups,stopped=true
    eventually prints '' tags
    chmod 777 backups

    # One of three volumes cannot prove that the archive is complete.
    kubectl cordon b c
    prints Failed restore 20s
    grep --quiet restore.acceptDataLoss restore.log
    kubectl uncordon b c
    prints Complete restore 4m
    grep --quiet '^the end is complete' restore.log
}

refuse_a_rollback_to_the_restore() {
    local failed
    failed=$(($(helm history holdfast --output json | jq '.[-1].revision') + 1))
    # The rollout gives up, because node 30 cannot join.
    kubectl cordon c
    refused 'nodes still run' upgrade --set "$restored,rollout.wait=60s" --rollback-on-failure
    eventually kubectl exec holdfast-a-10 -- holdfast account get last
    kubectl uncordon c
    eventually prints '10:VOTER 20:VOTER 30:VOTER' members
    helm rollback holdfast "$failed" --timeout 20m
    operator account get last
}

#!/usr/bin/env bash
# Runs the chapters that its arguments name, or all of them. The first must be make_secrets. In
# the list at the end, a chapter that installs needs no other chapter before it.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"
for file in "$HERE"/helpers.sh "$HERE"/chapters/*.sh; do
    # shellcheck source=/dev/null
    . "$file"
done

explain() {
    kubectl get pods --output wide
    for pod in $(kubectl get pods --output name); do kubectl logs "$pod" &>"$CACHE/logs/${pod/\//-}.log" || true; done
    echo "The chapter $chapter failed. The logs are in $CACHE/logs."
}

(($#)) || set -- make_secrets \
    install_the_previous_release start_writing upgrade_the_release grow shrink repeat roll_back_a_bad_image \
    use_the_identities_of_the_company read_back \
    install_anew replace_a_pod_that_cannot_rejoin restore_after_a_failed_archive refuse_a_rollback_to_the_restore \
    install_an_old_cluster upgrade_by_a_full_stop \
    flux_retries_a_failed_installation flux_reverts_a_bad_image flux_cannot_roll_back_to_a_stop flux_enlarges_volumes flux_uninstalls \
    argocd_upgrades_the_previous_chart argocd_reverts_a_bad_image argocd_outlasts_a_failed_verification argocd_refuses_a_load \
    argocd_refuses_another_cluster argocd_enlarges_volumes argocd_keeps_the_claims
trap explain EXIT
for chapter; do
    echo "--> $chapter, after $SECONDS seconds"
    "$chapter"
done
trap - EXIT

# shellcheck shell=sh
# Completes the log archive from the old data directories on this pod's volume. The chart defines
# the commands `check` and `archive` and the variable `new_directory` before this script.

old_directories() {
    for directory in /var/lib/holdfast/*; do
        if [ -e "$directory/FORMAT" ] && [ "$directory" != "${new_directory:?}" ]; then echo "$directory"; fi
    done
}

# Exit code 3 means that the cluster has never archived its log, so no archive can be completed.
is_complete() {
    status=0
    verdict=$(check "$@" 2>&1) || status=$?
    [ "$verdict" = "${last_verdict-}" ] || echo "$verdict" >&2
    last_verdict=$verdict
    case $status in
    0 | 3) return 0 ;;
    4) return 1 ;;
    esac
    echo "Nothing was restored. Fix the cause above, and change restore.wait to run all jobs again." >&2
    exit "$status"
}

# A directory of an earlier cluster may fail, and must not keep the others from being archived.
archive_volume() {
    failed=0
    for directory in $(old_directories); do archive "$directory" || failed=1; done
    return "$failed"
}

# Takes how many seconds the jobs on the other volumes get: 0 if there are no such volumes.
require_complete_archive() {
    deadline=$(($(date +%s) + $1))
    archived=
    while :; do
        if [ -z "$archived" ] && archive_volume; then archived=yes; fi
        is_complete --confirmed && return
        [ "$(date +%s)" -lt "$deadline" ] || break
        sleep 5
    done
    # The old cluster may have run elsewhere. Its clean shutdown counts if no volume contradicts it.
    if [ -z "$(old_directories)" ] && is_complete; then return; fi
    printf '%s\n' "Nothing was restored, because the log archive may lack acknowledged writes." \
        "Read the logs of the archive jobs, fix the cause, and change restore.wait to run all jobs again." \
        "If the old volumes are lost, set restore.acceptDataLoss to restore without those writes." >&2
    exit 4
}

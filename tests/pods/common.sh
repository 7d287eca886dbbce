# shellcheck shell=bash
# For the scripts that run inside the namespaces.
set -euo pipefail
: "${WORK:?start this through run.sh}" "${CACHE:?}"
cd "$WORK"

# Takes the name of a log, and a command that runs in the background. Ctrl-C in a shell must not reach it.
daemon() { setsid --fork "${@:2}" </dev/null &>"$CACHE/logs/$1.log"; }

# Repeats a command until it succeeds, for ten minutes at most.
eventually() {
    local end=$((SECONDS + 600))
    while ((SECONDS < end)); do
        if "$@" &>/dev/null; then return; fi
        sleep 2
    done
    "$@"
}

# Shows only the cgroups of this namespace.
mount_cgroups() {
    local controllers hierarchy
    umount --recursive --quiet /sys/fs/cgroup || true
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        hierarchy=/sys/fs/cgroup/${controllers#name=}
        case $controllers in
        '') mount --mkdir -t cgroup2 cgroup2 /sys/fs/cgroup/unified ;;
        *) mount --mkdir -t cgroup -o "${controllers/name=/none,name=}" cgroup "$hierarchy" ;;
        esac
    done </proc/self/cgroup
}

#!/usr/bin/env bash
# Runs story.sh in a Kubernetes cluster with real kubelets. `cargo xtask test pods` calls this as root.
#
#   run.sh PACKAGES [COMMAND…]
#
# PACKAGES is a directory with the Debian packages of the previous release and of this one. Its file previous.tar has the
# directory `cluster` of the previous release. A command, such as `bash`, runs instead of the story.
# The cluster has its own namespaces and no route out. All its processes end with the first one.
#
# To run some chapters, give the command `$PWD/tests/pods/story.sh make_secrets CHAPTER…`. With CHART=DIRECTORY, they
# test another copy of the chart.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
packages=$(realpath "${1:?name a directory with the Debian packages}")
shift
cache=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/pods
work=$cache/work
if [[ $EUID != 0 || ! -d /sys/fs/cgroup/memory ]]; then
    echo "The test with pods needs root and cgroup v1." >&2
    exit 2
fi
mkdir -p "$cache"
exec 9>"$cache/lock"
flock --nonblock 9 || { echo "Another test with pods is running." >&2 && exit 2; }

# Later kubelets refuse cgroup v1.
if [[ ! -e $cache/conda/complete || ! -e $cache/conda/bin/redis-server ]]; then
    rm -rf "$cache/conda"
    micromamba create --yes --quiet --channel conda-forge --prefix "$cache/conda" \
        kubernetes-{server,node,client}=1.34 etcd kubernetes-helm coredns redis-server
    touch "$cache/conda/complete"
fi
# These are only unpacked, because an installation would start a daemon.
if [[ ! -e $cache/debian/complete ]]; then
    mkdir -p "$cache/debian"
    (cd "$cache/debian" && apt-get download containerd containernetworking-plugins)
    for package in "$cache"/debian/*.deb; do dpkg --extract "$package" "$cache/debian"; done
    touch "$cache/debian/complete"
fi
if ! cmp --silent "$here/controllers.sh" "$cache/controllers/complete"; then
    "$here/controllers.sh" "$cache/controllers"
    cp "$here/controllers.sh" "$cache/controllers/complete"
fi

clean() {
    if [[ -e $work/cgroups ]]; then
        while read -r group; do
            for _ in {1..60}; do
                if [[ ! -d $group ]] || find "$group" -depth -type d -delete 2>/dev/null; then break; fi
                sleep 1
            done
        done <"$work/cgroups"
    fi
    rm -rf --one-file-system "$work"
}
# A run that got SIGKILL has left files and empty cgroups.
clean
trap 'jobs -pr | xargs -r kill -KILL; wait 2>/dev/null; clean' EXIT
rm -rf "$cache/logs"
mkdir -p "$work/images" "$cache/logs"
for package in "$packages"/holdfast_*.deb; do
    "$here/../../xtask/src/release/image.sh" "$package" "$work/images/$(basename "$package" .deb).tar" "$cache" 9>&-
done
echo "The logs of Kubernetes go to $cache/logs."

env --default-signal --ignore-environment TERM="${TERM:-dumb}" HOME="$work" KUBECONFIG="$work/kubeconfig" \
    PATH="$work/bin:$cache/conda/bin:$cache/controllers/bin:$cache/debian/usr/bin:/usr/sbin:/usr/bin:/sbin:/bin" \
    HERE="$here" CACHE="$cache" WORK="$work" PACKAGES="$packages" CHART="${CHART-}" \
    setpriv --pdeathsig KILL "$here/isolate.sh" holdfast-pods "$work/cgroups" \
    --net --ipc --pid --fork --kill-child --mount-proc catatonit -- "$here/cluster.sh" "${@:-$here/story.sh}" <&0 &
wait $!

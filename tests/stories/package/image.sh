#!/usr/bin/env bash
# Builds the image of cluster/Containerfile without a registry, and runs a node in it with the limits of the Helm chart.
# `cargo xtask test image` runs this as root. The argument is a directory with the Debian package.
set -euo pipefail
packages=$1
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
work=$(mktemp --directory)
# A store of its own keeps the test away from the images and containers of this machine. crun would need cgroups v2.
podman() { command podman --runtime runc --root "$work/store" --runroot "$work/run" --tmpdir "$work/tmp" "$@"; }
trap 'podman rm --all --force --time 0 >/dev/null; umount --lazy --quiet "$work/store/overlay" || true; rm -rf "$work"' EXIT
# By default, Podman asks for more than some machines allow.
limits=(--ulimit "nofile=$(ulimit -Hn)" --ulimit nproc=4096)

"$root/xtask/src/release/image.sh" "$packages"/holdfast_*.deb "$work/image.tar"
podman tag "$(podman pull --quiet "docker-archive:$work/image.tar")" localhost/holdfast

install --directory --mode 755 "$work/config"
install --mode 644 /dev/stdin "$work/config/node.toml" <<'END'
node = { id = 1, data_dir = "/var/lib/holdfast/data" }
disk = { reserve_mib = 16, ballast_mib = 1 }
[cluster]
id = "5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11"
initial_members = [{ id = 1, peer = "127.0.0.1:7301", client = "127.0.0.1:7101", admin = "127.0.0.1:7201" }]
END
holdfast() { podman exec node holdfast --timeout 60s "$@"; }

# Takes the user that the node must run as, and options of the container.
try() {
    local user=$1
    shift
    podman run --detach --name node --pull never --network none --read-only --read-only-tmpfs=false --tmpfs /tmp \
        --cap-drop all --security-opt no-new-privileges --memory 4g --volume "$work/config:/etc/holdfast:ro" \
        "${limits[@]}" "$@" localhost/holdfast
    holdfast account create --id ada --email ada@example.com || { podman logs node; return 1; }
    podman exec node id | grep -E "^uid=([0-9]+\()?$user\b"
    podman exec node grep -E '^\S+ / \S+ ro,' /proc/mounts >/dev/null
    podman exec node mkdir /var/lib/holdfast/backups
    holdfast backup create /var/lib/holdfast/backups
    holdfast backup verify /var/lib/holdfast/backups
    podman stop --time 60 node
    test "$(podman inspect --format '{{.State.ExitCode}}' node)" = 0
    podman start node
    holdfast account get ada | grep ada@example.com
    podman rm --force node
}

try holdfast
# Kubernetes gives a volume to root and to the pod's group.
install --directory --mode 2775 --group 10001 "$work/volume"
try 10001 --user 10001:10001 --volume "$work/volume:/var/lib/holdfast"

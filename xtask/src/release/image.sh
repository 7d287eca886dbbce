#!/usr/bin/env bash
# Usage, as root: image.sh PACKAGE ARCHIVE [CACHE]
#
# Builds the image of cluster/Containerfile from a Debian package, without a registry, and runs the demo in it. Then
# saves it as an archive for `podman load` and `docker load`. Tests keep the base in the directory CACHE.
set -euo pipefail
package=$1 archive=$2
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
arch=$(dpkg-deb --field "$package" Architecture)
image=localhost/holdfast:$(dpkg-deb --field "$package" Version)
work=$(mktemp --directory)
# A store of its own keeps this away from the images and containers of this machine. crun would need cgroups v2.
podman() { command podman --runtime runc --root "$work/store" --runroot "$work/run" --tmpdir "$work/tmp" "$@"; }
trap 'podman rm --all --force --time 0 >/dev/null; umount --lazy --quiet "$work/store/overlay" || true; rm -rf "$work"' EXIT
# By default, Podman asks for more than some machines allow.
limits=(--ulimit "nofile=$(ulimit -Hn)" --ulimit nproc=4096)

# The base is this machine's release, because the package needs its libraries. mmdebstrap copies this machine's name
# and resolver into it, and those must not be published.
suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
echo "Building $image for $arch on $suite."
base=${3:-$work}/$suite.tar
if [[ ! -e $base ]]; then
    mmdebstrap --quiet --variant=apt --include=ca-certificates,passwd --architectures="$arch" \
        --customize-hook="rm -f \"\$1/etc/hostname\" \"\$1/etc/resolv.conf\"" "$suite" "$base.new.tar"
    mv "$base.new.tar" "$base"
fi
podman import --quiet --arch "$arch" "$base" localhost/base
install -D --mode 644 --target-directory "$work/context" "$package"
# With several layers, the image would also keep the package's file.
podman build --quiet --pull-never --network host --arch "$arch" --build-arg BASE=localhost/base --tag "$image" \
    --layers=false "${limits[@]}" --file "$root/cluster/Containerfile" "$work/context"

podman run --detach --name demo --pull never --network none "${limits[@]}" "$image" demo
podman exec demo holdfast --timeout 120s account create --email release@example.com || { podman logs demo; exit 1; }

podman save --quiet --output "$archive" "$image"

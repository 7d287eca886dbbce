#!/usr/bin/env bash
# Adds images to those of the releases, as `docker save` would write them: `pause`, and the newest release with
# faults. That release also becomes the command `holdfast`.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"
newest=$(basename "$(printf '%s\n' "$PACKAGES"/holdfast_*.deb | sort --version-sort | tail -1)" .deb)
mkdir -p bin {pause,bad,isolated}/layer
dpkg-deb --fsys-tarfile "$PACKAGES/$newest.deb" | tar --extract --directory bin --strip-components 3 ./usr/bin/holdfast

# Takes a directory with an unpacked image, and a name. Puts its directory `layer` on top, and saves it.
save() (
    cd "$1"
    sum=$(tar --create --directory layer . | tee layer.tar | openssl sha256 -r)
    jq --arg sum "$sum" 'del(.history) | .rootfs.diff_ids += ["sha256:" + $sum[:64]]' \
        "$(jq --raw-output '.[0].Config' manifest.json)" >config.json
    jq --arg name "localhost/$2" 'map({ Config: "config.json", RepoTags: [$name], Layers: (.Layers + ["layer.tar"]) })' \
        manifest.json >changed
    mv changed manifest.json
    tar --create --remove-files --file "../images/$1.tar" -- manifest.json config.json *.tar
)

cp "$(command -v catatonit)" pause/layer/
echo '[{ "Config": "empty.json" }]' >pause/manifest.json
jq --null-input --arg architecture "$(dpkg --print-architecture)" \
    '{ os: "linux", $architecture, config: { Entrypoint: ["/catatonit", "-P"] }, rootfs: { type: "layers" } }' >pause/empty.json
save pause pause:1

# The worst kind of bad image: it passes the checks before an upgrade, but its nodes do not start.
tar --extract --file "images/$newest.tar" --directory bad
install -D /dev/stdin bad/layer/usr/local/bin/holdfast <<'END'
#!/bin/sh
[ "$1 $2" != "serve --config" ] || { echo "this image is broken" && exit 1; }
exec /usr/bin/holdfast "$@"
END
save bad holdfast:bad

# The nodes of this image answer operators, but no other node can reach them.
tar --extract --file "images/$newest.tar" --directory isolated
install -D /dev/stdin isolated/layer/usr/local/bin/holdfast <<'END'
#!/bin/sh
[ "$1 $2" != "serve --config" ] || export HOLDFAST_LISTEN__PEER=127.0.0.1:7300
exec /usr/bin/holdfast "$@"
END
save isolated holdfast:isolated

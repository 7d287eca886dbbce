#!/usr/bin/env bash
# Writes images.tar as `docker save` would. Each package is installed as in cluster/Containerfile, and becomes
# localhost/holdfast:VERSION. The newest one also becomes the tag `bad`, and the command `holdfast`.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"
mkdir -p bin images/{base,root,pause,bad/usr/local/bin}
cd images

# Takes a name, the settings as JSON, and the layers.
image() {
    local name=$1 config=$2
    shift 2
    cat "${@/%/.sum}" | jq --raw-input --null-input --argjson config "$config" --arg architecture "$(dpkg --print-architecture)" \
        '{ os: "linux", $architecture, $config, rootfs: { type: "layers", diff_ids: [inputs | "sha256:" + .[:64]] } }' >"${name/:/-}.json"
    jq --null-input --arg name "localhost/$name" --arg Config "${name/:/-}.json" \
        '{ $Config, RepoTags: [$name], Layers: $ARGS.positional }' --args "${@/%/.tar}" >>manifests
}
layer() { tar --create --directory "$1" . | tee "$1.tar" | openssl sha256 -r >"$1.sum"; }
instruction() { sed -n "s/^$1 //p" "$HERE/../../cluster/Containerfile"; }

cp "$(command -v catatonit)" pause/
layer pause
image pause:1 '{ "Entrypoint": ["/catatonit", "-P"] }' pause

tar --extract --file "$BASE" --directory base
layer base
config="{ \"User\": \"$(instruction USER)\", \"Entrypoint\": $(instruction ENTRYPOINT), \"Cmd\": $(instruction CMD),
    \"Env\": [\"PATH=/usr/local/bin:/usr/bin:/bin\"] }"
for package in $(cd "$PACKAGES" && printf '%s\n' holdfast_*.deb | sort --version-sort); do
    version=$(dpkg-deb --field "$PACKAGES/$package" Version)
    mkdir "$version" "$version.work"
    mount -t overlay -o "lowerdir=base,upperdir=$version,workdir=$version.work" overlay root
    cp "$PACKAGES/$package" root/tmp/
    TMPDIR=/tmp chroot root apt-get install --yes --no-install-recommends "/tmp/$package" &>>"$CACHE/logs/images.log"
    rm "root/tmp/$package"
    umount root
    # The overlay marks deleted files with devices.
    find "$version" -type c -delete
    layer "$version"
    image "holdfast:$version" "$config" base "$version"
done
mv "$version/usr/bin/holdfast" ../bin/

# The worst kind of bad image: it passes the checks before an upgrade, but its nodes do not start.
install /dev/stdin bad/usr/local/bin/holdfast <<'END'
#!/bin/sh
[ "$1 $2" != "serve --config" ] || { echo "this image is broken" && exit 1; }
exec /usr/bin/holdfast "$@"
END
layer bad
image holdfast:bad "$config" base "$version" bad

jq --slurp . manifests >manifest.json
tar --create --file ../images.tar -- *.json *.tar
rm -rf --one-file-system "$WORK/images"

# The simulated machines of `story.sh`, and the programs with which operators reach them.
#
# A machine is a directory with the name of its host. Each host has its own loopback address. The
# functions `ssh`, `scp`, `systemctl` and `chronyc` do in these directories what the programs do on
# real machines.

# The script starts itself again in a mount namespace. There it can replace `/etc/hosts` without
# changing the system's own file.
if [ -z "${MONTH_NAMESPACE-}" ]; then
    export MONTH_NAMESPACE=1
    exec unshare --map-root-user --mount "$BASH" "$0" "$@"
fi

new_id() {
    cat /proc/sys/kernel/random/uuid
}

MONTH=$(mktemp --directory --tmpdir holdfast-month.XXXXXX)
BACKUPS=$MONTH/backups
CLUSTER=$(new_id)
gcc -std=c23 -shared -fPIC -O2 -o "$MONTH/wrong_clock.so" "$HERE/wrong_clock.c"

clean_up() {
    local code=$?
    set +e
    rm -f "$MONTH/open"
    {
        cat "$MONTH"/*/pid | xargs --no-run-if-empty kill -KILL
        wait
        umount "$MONTH"/*/data
    } 2>/dev/null
    if [ $code = 0 ]; then
        rm -r "$MONTH"
    else
        echo "FAILED. All files are in $MONTH, such as hf1.internal/log." >&2
    fi
}
trap clean_up EXIT

hosts() {
    echo '127.0.0.1 localhost'
    for n in {1..12}; do echo "127.1.0.$n hf$n.internal"; done
}
mkdir "$BACKUPS"
hosts >"$MONTH/hosts"
mount --bind "$MONTH/hosts" /etc/hosts
mkdir "$MONTH/desk"
cd "$MONTH/desk"

# configuration NUMBER CLUSTER-ID [FOUNDER...]: prints the configuration of a node, as in
# docs/deploying.md.
configuration() {
    local founder
    printf '[node]\nid = %s\ndata_dir = "data"\n\n[cluster]\nid = "%s"\ninitial_members = [\n' "$1" "$2"
    for founder in "${@:3}"; do
        echo '  { id = N, peer = "hfN.internal:7300", client = "hfN.internal:7100", admin = "hfN.internal:7200" },' |
            sed "s/N/$founder/g"
    done
    cat <<END
]

[listen]
client = "127.1.0.$1:7100"
admin = "127.1.0.$1:7200"
peer = "127.1.0.$1:7300"
metrics = "127.1.0.$1:7400"

[tls]
cert = "node.pem"
key = "node.key"
ca = "ca.pem"
require_client_cert = true

# All nodes run on one real machine, so each gets one thread.
[limits]
worker_threads = 1

[disk]
reserve_mib = 128
ballast_mib = 16
END
    if [ "$2" = "$CLUSTER" ]; then
        printf '\n[backup]\nplace = "%s"\nlog_interval_seconds = 5\n' "$BACKUPS"
    fi
}

# machine NUMBER CLUSTER-ID [FOUNDER...]: creates a machine with the configuration of a node.
machine() {
    mkdir "$MONTH/hf$1.internal"
    configuration "$@" >"$MONTH/hf$1.internal/node.toml"
}

# own_disk NUMBER: gives this machine a disk that it does not share with the others.
own_disk() {
    mkdir "$MONTH/hf$1.internal/data"
    mount -t tmpfs tmpfs "$MONTH/hf$1.internal/data"
}

# fill_disk NUMBER: fills a disk from `own_disk` with a large file, as another program could. 64 MiB
# stay free.
fill_disk() {
    local disk=$MONTH/hf$1.internal/data used_mib
    used_mib=$(df --output=used --block-size=1M "$disk" | tail --lines=1)
    mount -o "remount,size=$((used_mib + 512))m" "$disk"
    fallocate --length 448M "$disk/core"
}

# set_clock NUMBER SECONDS: sets the clock of this machine ahead.
set_clock() {
    echo "$2" >"$MONTH/hf$1.internal/clock"
}

# send SIGNAL NUMBER...: sends a signal to the nodes of these machines.
send() {
    local number
    for number in "${@:2}"; do kill "-$1" "$(cat "$MONTH/hf$number.internal/pid")"; done
}

# lose NUMBER...: kills the nodes of these machines, and deletes the machines with their disks.
lose() {
    local number
    {
        send KILL "$@"
        for number; do wait "$(cat "$MONTH/hf$number.internal/pid")" || true; done
    } 2>/dev/null
    for number; do rm -r "$MONTH/hf$number.internal"; done
}

ssh() {
    typed ssh "$@"
    local remote=$1
    pushd "$MONTH/$remote" >/dev/null
    eval "${*:2}"
    popd >/dev/null
}

scp() {
    typed scp "$@"
    local to=${!#}
    cp "${@:1:$#-1}" "$MONTH/${to%:}"
}

systemctl() {
    case $1 in
    start)
        env -i PATH="$PATH" LD_PRELOAD="$MONTH/wrong_clock.so" holdfast serve --config node.toml >>log 2>&1 &
        echo $! >pid
        ;;
    stop)
        kill "$(cat pid)"
        wait "$(cat pid)"
        rm pid
        ;;
    restart)
        systemctl stop
        systemctl start
        ;;
    esac
}

chronyc() {
    rm clock
}

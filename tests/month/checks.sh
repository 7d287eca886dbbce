# The simulated customers of `story.sh`, and the checks of its tasks. Operators do not type these
# commands, so they are not counted.

# Customers sign up, one after the other, until `close_shop` is called.
open_shop() {
    touch "$MONTH/open" "$MONTH/customers"
    while [ -e "$MONTH/open" ]; do
        customer=customer-${EPOCHREALTIME/./}
        if command holdfast account create --id "$customer"; then
            echo "$customer" >>"$MONTH/customers"
        else
            date >>"$MONTH/turned-away"
        fi
    done >"$MONTH/sign-ups" 2>&1 &
    shop=$!
}

close_shop() {
    rm "$MONTH/open"
    wait "$shop"
}

all_customers_are_served() {
    if [ -e "$MONTH/turned-away" ]; then
        echo 'A customer could not sign up:'
        cat "$MONTH/turned-away" "$MONTH/sign-ups"
        return 1
    fi
}

all_accounts_are_there() {
    quietly export --out "$MONTH/exported"
    jq --raw-output .account_id "$MONTH/exported" | sort >"$MONTH/known"
    sort "$MONTH/customers" | comm -13 "$MONTH/known" - >"$MONTH/lost"
    if [ -s "$MONTH/lost" ]; then
        echo 'Accounts of customers were lost:'
        cat "$MONTH/lost"
        return 1
    fi
}

status() {
    command holdfast cluster status --output json
}

leader() {
    status | jq '.nodes[] | select(.shards[0].role == "LEADER") | .node_id'
}

leader_is_not() {
    [ "$(leader)" != "$1" ]
}

# voters NODE...: succeeds if exactly these nodes vote, and all of them serve.
voters() {
    status | jq --exit-status --arg wanted "$*" '
        [.nodes[] | select(.serving == "SERVING") | .node_id] as $serving
        | [.nodes[].shards[0]? | select(.role == "LEADER") | .membership.members[] | select(.role == "VOTER").node_id]
        | (sort | map(tostring) | join(" ")) == $wanted and . - $serving == []'
}

no_alarm() {
    status | jq --exit-status '[.nodes[].alarms[]?] == []'
}

# Whether these nodes use certificates that last longer than 30 days.
are_renewed() {
    local n
    for n in "$@"; do
        curl --silent --noproxy '*' "http://127.1.0.$n:7400/metrics" |
            awk '/^holdfast_certificate_expiry_seconds.*"cert"/ { left = $2 } END { exit left < 30 * 86400 }' || return
    done
    no_alarm
}

wait_for_alarm() {
    while no_alarm >"$MONTH/checked"; do sleep 0.1; done
}

refuses_accounts() {
    if quietly account create; then
        echo 'An account was created on a nearly full disk.'
        return 1
    fi
    grep --quiet DISK_FULL "$MONTH/quiet"
}

# same_state BACKUP RESTORED: succeeds if the restored state has the digest that the cluster's state
# had in the backup. The arguments are files with the output of `backup create` and `backup
# restore`.
same_state() {
    jq --slurp --exit-status '.[0].backup.shards[0].state_digest == .[1].state_digest' "$@"
}

# on NODE ARGUMENT...: runs a command that asks only this node.
on() {
    command holdfast "${@:2}" --endpoints "hf$1.internal:7100" --admin-endpoints "hf$1.internal:7200"
}

is_active_on() {
    on "$1" account get "$2" --output json | jq --exit-status '.account.state == "ACTIVE"'
}

# Waits until the cluster has archived its log up to now.
wait_for_archive() {
    local now
    now=$(date --utc +%FT%TZ)
    until command holdfast backup list "$BACKUPS" --output json |
        jq --exit-status --arg now "$now" '.backups[-1].log_until.log_time > $now' >"$MONTH/checked"; do
        sleep 0.5
    done
}

# Changes an account while the followers are stopped for a moment. So the change has to wait for
# them.
make_a_request_slow() {
    local leader followers=()
    leader=$(leader)
    for n in 1 9 10; do [ "$n" = "$leader" ] || followers+=("$n"); done
    send STOP "${followers[@]}"
    (sleep 0.8 && send CONT "${followers[@]}") &
    # Asks the leader, because the other nodes are stopped and cannot answer.
    on "$leader" account update "$customer" --set tier=silver >"$MONTH/quiet"
}

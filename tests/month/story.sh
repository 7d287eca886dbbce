#!/usr/bin/env bash
# What operators do in a month: for each task, the commands that they type, and how to see that it
# is done.
#
# `cargo xtask month` runs this with a file of accounts, and prints a table with the time of each
# task. Meanwhile, customers of a shop sign up. All of them must be served, and none of their
# accounts may be lost.
set -euo pipefail
shopt -s inherit_errexit
HERE=$(realpath "$(dirname "$0")")
accounts=$(realpath "$1")
for part in machines report checks; do . "$HERE/$part.sh"; done

# reach NODE...: sets the addresses at which operators and customers look for the cluster.
reach() {
    HOLDFAST_ENDPOINTS=$(printf 'hf%s.internal:7100,' "$@")
    HOLDFAST_ADMIN_ENDPOINTS=$(printf 'hf%s.internal:7200,' "$@")
    export HOLDFAST_ENDPOINTS=${HOLDFAST_ENDPOINTS%,} HOLDFAST_ADMIN_ENDPOINTS=${HOLDFAST_ADMIN_ENDPOINTS%,}
}

# certify NODE DIRECTORY [OPTION...]: creates a certificate for a machine, and copies it there.
certify() {
    holdfast cert create-node "hf$1.internal" --dir "$2/hf$1" --file node --ca ca.pem --ca-key ca.key "${@:3}"
    scp ca.pem "$2/hf$1/node.pem" "$2/hf$1/node.key" "hf$1.internal:"
}

add_node() {
    certify "$1" new
    ssh "hf$1.internal" systemctl start holdfast
    holdfast cluster add-learner "$1" \
        --peer "hf$1.internal:7300" --client "hf$1.internal:7100" --admin "hf$1.internal:7200"
    holdfast cluster promote "$1"
}

for n in 1 2 3; do machine $n "$CLUSTER" 1 2 3; done
task 'Start three nodes with TLS'
holdfast cert create-ca
for n in 1 2 3; do
    certify $n new --valid 20d
    ssh hf$n.internal systemctl start holdfast
done
holdfast cert create-client ops.internal
export HOLDFAST_TLS_CA=ca.pem HOLDFAST_TLS_CERT=ops.internal.pem HOLDFAST_TLS_KEY=ops.internal.key
reach 1 2 3
done_when voters 1 2 3

task 'Import the accounts'
holdfast import "$accounts"
done_when true

open_shop
task 'Restart all nodes, one after the other'
began=$(date --utc +%FT%TZ)
while node=$(holdfast cluster upgrade --started-before "$began" --output json | jq --exit-status .node_id); do
    ssh "hf$node.internal" systemctl restart holdfast
done
done_when voters 1 2 3

lose 3
machine 4 "$CLUSTER"
task 'Replace a machine that was lost with its disk'
certify 4 new
ssh hf4.internal systemctl start holdfast
holdfast cluster replace 3 4 --peer hf4.internal:7300 --client hf4.internal:7100 --admin hf4.internal:7200
reach 1 2 4
done_when voters 1 2 4

for n in 5 6; do machine $n "$CLUSTER"; done
own_disk 5
task 'Add two nodes'
for n in 5 6; do add_node $n; done
reach 1 2 4 5 6
done_when voters 1 2 4 5 6

earlier=$(leader)
task 'Hand over leadership'
holdfast cluster transfer
done_when leader_is_not "$earlier"

task 'Drain a node, and restart it'
holdfast cluster drain 2
ssh hf2.internal systemctl stop holdfast
ssh hf2.internal systemctl start holdfast
done_when voters 1 2 4 5 6

machine 7 "$(new_id)" 7
task 'Back up, and restore as a new cluster'
holdfast backup create "$BACKUPS" --name monthly --output json | tee backup.json
ssh hf7.internal holdfast backup restore "$BACKUPS" monthly --config node.toml --output json | tee restored.json
certify 7 new
ssh hf7.internal systemctl start holdfast
done_when on 7 account list
same_state backup.json restored.json

customer=$(head --lines=1 "$MONTH/customers")
sleep 1
moment=$(date +%T)
sleep 1
quietly account delete "$customer" --reason 'a wrong script'
wait_for_archive
machine 8 "$(new_id)" 8
task 'Restore the moment before a mistake'
holdfast account history "$customer"
ssh hf8.internal holdfast backup restore "$BACKUPS" --config node.toml --to-time "$moment"
certify 8 new
ssh hf8.internal systemctl start holdfast
done_when is_active_on 8 "$customer"

task 'Renew the certificates of two nodes'
holdfast cluster status
for n in 1 2; do certify $n renewed; done
done_when are_renewed 1 2

close_shop
quietly cluster transfer 5
fill_disk 5
wait_for_alarm
refuses_accounts
task 'Free a full disk'
holdfast cluster status
holdfast cluster transfer
quietly account create
ssh hf5.internal rm data/core
done_when no_alarm

open_shop
quietly cluster transfer 6
set_clock 6 10
wait_for_alarm
task 'Correct a clock that is ten seconds ahead'
holdfast cluster status
ssh hf6.internal chronyc makestep
done_when no_alarm

close_shop
lose 2 4 6
new=$(new_id)
for n in 1 5; do configuration 1 "$new" 1 | sed 's/"data"/"new-data"/' >"$MONTH/hf$n.internal/new.toml"; done
task 'Go on after a majority was lost for good'
for n in 1 5; do ssh hf$n.internal systemctl stop holdfast; done
for n in 1 5; do ssh hf$n.internal holdfast recover data --config new.toml || [ $? = 4 ]; done
ssh hf1.internal holdfast recover data --config new.toml --lost 2,4,5,6
ssh hf1.internal mv new.toml node.toml
ssh hf1.internal systemctl start holdfast
reach 1
done_when voters 1
all_accounts_are_there

# The table already has the task of adding two nodes, so these commands are not counted.
for n in 9 10; do
    machine $n "$new"
    add_node $n
done
reach 1 9 10

customer=$(tail --lines=1 "$MONTH/customers")
quietly account update "$customer" --set tier=gold --actor support-7 --reason 'ticket 4711'
task 'Find out who changed an account'
holdfast account history "$customer" | tee history
done_when grep 'support-7.*ticket 4711' history

make_a_request_slow
task 'Find out why a request was slow'
holdfast top | tee top
done_when grep 'UpdateAccount.*commit' top

task 'See what uses the disks'
holdfast cluster status --output json | jq --compact-output '.nodes[] | {node_id, disk}' | tee disks
done_when grep state_bytes disks

task 'Shut down the cluster'
for n in 1 9 10; do ssh hf$n.internal systemctl stop holdfast; done
done_when true

print_table "$(wc -l <"$accounts")" >&3

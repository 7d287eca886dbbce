# shellcheck shell=bash
# Runs in a pod, and creates accounts until /tmp/stop exists. Only the library repeats a call.

# This client keeps its connections while pods come and go, as an application does.
until [[ -e /tmp/stop ]]; do
    holdfast bench --workload create --rate 5 --clients 8 --warm-up 0 --seconds 60 --output json || echo FAILED
done &

# This one connects for each call.
number=0
until [[ -e /tmp/stop ]]; do
    id=single-$((++number))
    if holdfast account create --id "$id" >/dev/null; then echo "created $id"; else echo "FAILED $id"; fi
    sleep 1
done
wait
touch /tmp/stopped
sleep infinity

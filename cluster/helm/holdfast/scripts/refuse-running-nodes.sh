# shellcheck shell=sh
# Takes the DNS name of the nodes' headless Service, which resolves while any of their pods exists.
# A lookup needs no certificate and no role, so this also works before the first installation.

for _ in 1 2 3; do
    if getent hosts "$1" >/dev/null; then
        echo "This revision would stop all nodes, but nodes still run. Nothing was changed."
        echo "To keep them running, use the newest revision that runs nodes, even if it has failed."
        echo "To stop them, upgrade with only \`stopped: true\`, and wait until their pods are gone."
        exit 4
    fi
    if ! getent hosts kubernetes.default.svc >/dev/null; then
        echo "Cluster DNS does not answer, so it is not known whether nodes still run. Try again."
        exit 5
    fi
    sleep 1
done
echo "No node runs."

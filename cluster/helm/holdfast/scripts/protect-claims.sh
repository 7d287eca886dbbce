# shellcheck shell=sh
# Takes how many seconds to wait for a missing claim, and the names of claims. Annotates each claim
# so that Argo CD neither prunes nor deletes it. OpenSSL is the only HTTPS client in every released
# image.

account=/var/run/secrets/kubernetes.io/serviceaccount
server=kubernetes.default.svc
patch='{"metadata":{"annotations":{
  "argocd.argoproj.io/sync-options":"Prune=false,Delete=false",
  "argocd.argoproj.io/compare-options":"IgnoreExtraneous"}}}'

annotate() {
    {
        printf '%s\r\n' "PATCH /api/v1/namespaces/$(cat $account/namespace)/persistentvolumeclaims/$1 HTTP/1.0" \
            "Host: $server" "Authorization: Bearer $(cat $account/token)" \
            'Content-Type: application/merge-patch+json' "Content-Length: ${#patch}" ''
        printf %s "$patch"
    } | timeout 30 openssl s_client -quiet -connect $server:443 -CAfile $account/ca.crt \
        -verify_hostname $server -verify_return_error -verify_quiet 2>&1
}

wait=$1
deadline=$(($(date +%s) + wait))
shift
for claim; do
    while :; do
        response=$(annotate "$claim")
        case $wait:$response in
        *:HTTP/1.?\ 200\ *) echo "Argo CD will not delete the claim $claim." && break ;;
        0:HTTP/1.?\ 404\ *) echo "The claim $claim does not exist." && break ;;
        esac
        if [ "$(date +%s)" -ge "$deadline" ]; then
            echo "The claim $claim cannot be annotated, so Argo CD may delete it: $response"
            exit 5
        fi
        sleep 2
    done
done

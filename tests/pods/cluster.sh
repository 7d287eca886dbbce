#!/usr/bin/env bash
# Starts the control plane and three machines in the zones a, b and c. Then runs its arguments.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"

mount --bind "$CACHE" "$CACHE"
cd "$WORK"
mount -t tmpfs tmpfs /run
mount -o remount,bind,ro /
mkdir tmp
export TMPDIR=$WORK/tmp
umount --recursive /sys/fs/cgroup
mount -t sysfs -o ro sysfs /sys
mount_cgroups
# A kubelet insists on these settings of the kernel, which no namespace separates from the host's.
for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --bind /dev/null /dev/kmsg

ip link set lo up
# Without its own address, a bridge takes that of a pod, which may go.
ip link add pods address 02:00:00:00:00:01 type bridge
ip address add 10.200.0.1/16 dev pods
ip link set pods up
ip route add 10.201.0.0/24 dev pods
echo 1 >/proc/sys/net/ipv4/ip_forward

openssl genrsa -out accounts.key 2048
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
cat >kubeconfig <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{ name: test, cluster: { server: "https://10.200.0.1:6443", certificate-authority: $WORK/api/apiserver.crt } }]
users: [{ name: test, user: { token: "$token" } }]
contexts: [{ name: test, context: { cluster: test, user: test, namespace: accounts } }]
END
daemon etcd etcd --data-dir etcd --unsafe-no-fsync
daemon api kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir api --advertise-address 10.200.0.1 \
    --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.201.0.0/24 \
    --service-account-issuer https://kubernetes.default.svc.cluster.local --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
"$HERE/images.sh"
eventually kubectl get --raw /readyz

alone=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
daemon controllers kube-controller-manager "${alone[@]}" --root-ca-file api/apiserver.crt \
    --flex-volume-plugin-dir "$WORK/plugins" --node-monitor-grace-period 5m
daemon scheduler kube-scheduler "${alone[@]}"
cat >Corefile <<END
. {
    bind 10.200.0.1
    kubernetes cluster.local {
        kubeconfig $WORK/kubeconfig test
    }
}
END
daemon dns coredns -conf Corefile
number=0
for zone in a b c; do
    daemon "kubelet-$zone" "$HERE/isolate.sh" "$zone" /dev/null "$HERE/machine.sh" "$zone" $((++number))
done

# Unlike hostPath, a local volume gets the pod's fsGroup.
{
    echo '{ apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: { name: local },
        provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer }'
    for volume in {a,b,c}-{1..16}; do
        mkdir -p "volumes/$volume"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: $volume }
spec:
  storageClassName: local
  capacity: { storage: 50Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $WORK/volumes/$volume }
  nodeAffinity:
    required:
      nodeSelectorTerms: [matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [${volume%-*}] }]]
END
    done
} | sed '1i ---' | kubectl create --filename - >/dev/null
kubectl create namespace accounts
# All machines share this directory.
mkdir --mode 777 backups
kubectl create --filename - >/dev/null <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: backups }
spec: { capacity: { storage: 1Gi }, accessModes: [ReadWriteMany], hostPath: { path: $WORK/backups } }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: backups }
spec: { volumeName: backups, accessModes: [ReadWriteMany], resources: { requests: { storage: 1Gi } } }
END
kubectl label namespace accounts pod-security.kubernetes.io/enforce=restricted
eventually kubectl wait --for condition=Ready node/{a,b,c}
daemon proxy kube-proxy --kubeconfig kubeconfig --hostname-override a --proxy-mode nftables --masquerade-all \
    --conntrack-max-per-core 0 --oom-score-adj 0
echo "Kubernetes is ready after $SECONDS seconds."
exec "$@"

#!/usr/bin/env bash
# machine.sh ZONE NUMBER: runs containerd with all images, and a kubelet.
# shellcheck source=tests/pods/common.sh
. "${HERE:?start this through run.sh}/common.sh"
zone=$1 number=$2

hostname "$zone"
mount_cgroups
for directory in /var/lib /var/log /run; do
    mkdir -p "$zone$directory"
    mount --bind "$zone$directory" "$directory"
done
mount --make-rshared /
ip address add "10.200.0.1$number/16" dev pods

mkdir /run/cni
cat >/run/cni/pods.conflist <<END
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{ "type": "bridge", "bridge": "pods", "ipam": {
    "type": "host-local", "subnet": "10.200.0.0/16", "rangeStart": "10.200.$number.1", "rangeEnd": "10.200.$number.254",
    "routes": [{ "dst": "10.201.0.0/24", "gw": "10.200.0.1" }] } }] }
END
cat >/run/containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "$CACHE/debian/usr/lib/cni", conf_dir = "/run/cni" }
END
daemon "containerd-$zone" containerd --config /run/containerd.toml
eventually ctr version
for archive in images/*.tar; do ctr --namespace k8s.io images import "$archive"; done

cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 10.200.0.1$number
healthzPort: 0
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [10.200.0.1]
clusterDomain: cluster.local
resolvConf: ""
cgroupDriver: cgroupfs
protectKernelDefaults: true
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/plugins
evictionHard: { memory.available: "0%" }
imageGCHighThresholdPercent: 100
END
exec kubelet --config /run/kubelet.yaml --kubeconfig kubeconfig --node-ip "10.200.0.1$number" \
    --node-labels "topology.kubernetes.io/zone=$zone"

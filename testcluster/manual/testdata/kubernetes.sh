#!/usr/bin/env bash
# Process 1 of a Kubernetes cluster of one machine, in new PID, network, mount, IPC and UTS namespaces. It ends, and all pods with it, when its
# input does. Its network reaches nothing else. It keeps its files and logs in $DIR, and its pods in the control groups that $CGROUP names below
# its own. The caller removes those.
set -euo pipefail
cd "$DIR"
readonly address=10.244.0.1 dns=10.244.0.1 volumes=20

isolate() {
	mount -t proc proc /proc
	mount -t tmpfs none /run
	mount -t tmpfs none /dev/shm
	mkdir -p log lib
	mount --bind log /var/log
	mount --bind lib /var/lib
	mount --make-rshared /
	hostname worker-1
	# The kubelet sets these for the whole machine. It gets copies.
	for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
		cat "/proc/sys/$name" >"/run/${name##*/}"
		mount --bind "/run/${name##*/}" "/proc/sys/$name"
	done
	ip link set lo up
	ip link add cni0 address 02:00:00:00:00:01 type bridge
	ip address add "$address/24" dev cni0
	ip link set cni0 up
	ip route add 10.96.0.0/16 dev cni0
}

# enter_cgroups moves this process into new control groups, and mounts each of those in place of its hierarchy.
enter_cgroups() {
	local controllers path root own name
	while IFS=: read -r _ controllers path; do
		root=/sys/fs/cgroup/${controllers#name=}
		[ -n "$controllers" ] || root=/sys/fs/cgroup/unified
		own=$root$path/$CGROUP
		mkdir "$own"
		echo "$own" >>cgroups
		[ "$controllers" != cpuset ] || for name in cpus mems; do cat "$own/../cpuset.$name" >"$own/cpuset.$name"; done
		echo $$ >"$own/cgroup.procs"
	done <<<"$(</proc/self/cgroup)"
}

# mount_cgroups shows this process's control groups as the roots of their hierarchies.
mount_cgroups() {
	local type options point
	findmnt -rn -t cgroup,cgroup2 -o FSTYPE,OPTIONS,TARGET >/run/hierarchies
	while read -r type options point; do
		umount "$point"
		mount -t "$type" -o "$options" "$type" "$point"
	done </run/hierarchies
}

daemon() { "$@" >"/var/log/$1.log" 2>&1 & }

control_plane() {
	openssl genrsa -out accounts.key 2048 2>/dev/null
	echo 'secret,admin,admin,system:masters' >tokens
	cat >"$KUBECONFIG" <<-END
		{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin}}],
		clusters: [{name: test, cluster: {server: "https://$address:6443", insecure-skip-tls-verify: true}}], users: [{name: admin, user: {token: secret}}]}
	END
	chmod 600 "$KUBECONFIG"
	daemon etcd --data-dir /run/etcd
	daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --cert-dir /run/apiserver --token-auth-file tokens \
		--service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://worker-1 --service-account-key-file accounts.key \
		--service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
	until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 1; done
	daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --service-account-private-key-file accounts.key \
		--pvclaimbinder-sync-period 2s --flex-volume-plugin-dir /run/flex
	daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
}

machine() {
	mkdir -p cni
	cat >cni/pods.conflist <<-END
		{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
		"ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
	END
	cat >containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "localhost/pause:1"
		restrict_oom_score_adj = true # not every root may lower it
		cni = {bin_dir = "/usr/lib/cni", conf_dir = "$DIR/cni"}
	END
	cat >kubelet.yaml <<-END
		---
		{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, clusterDNS: [$dns], clusterDomain: cluster.local, resolvConf: "",
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow}, volumePluginDir: /run/flex,
		failSwapOn: false, failCgroupV1: false, oomScoreAdj: 0, evictionHard: {memory.available: 100Mi}, imageGCHighThresholdPercent: 100}
	END
	# The times for which answers are cached are those of kubeadm.
	cat >Corefile <<-END
		.:53 {
		bind $dns
		kubernetes cluster.local {
		kubeconfig $KUBECONFIG test
		ttl 30
		}
		cache 30
		}
	END
	daemon containerd --config containerd.toml
	daemon kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $address
	daemon kube-proxy --kubeconfig "$KUBECONFIG" --conntrack-max-per-core 0 --oom-score-adj 0 --iptables-localhost-nodeports=false
	daemon coredns -conf Corefile
}

# storage stands in for a provisioner, with empty directories that belong to root.
storage() {
	printf -- '---\n%s\n' '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
		metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
	for n in $(seq $volumes); do
		mkdir -p "volumes/$n"
		printf -- '---\n%s\n' "{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$n}, spec: {storageClassName: local,
			capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce, ReadWriteMany], local: {path: $DIR/volumes/$n},
			nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
	done
}

if [ "${1:-}" != confined ]; then
	isolate
	enter_cgroups
	exec unshare --cgroup "$0" confined
fi
mount_cgroups
control_plane
machine
storage | tr -d '\t' | kubectl apply -f -
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
ctr --namespace k8s.io images import images.tar
touch booted
read -r _

#!/bin/bash
# Starts an ordinary and a privileged container with an engine, and prints what each sees of the cgroups.
#
# usage: cgroupns.sh pod|containerd|compose|docker
set -euo pipefail
shopt -s inherit_errexit
image=example.test/busybox:1

mkdir -p /root/look
readlink /proc/1/ns/cgroup >/root/look/host
cat >/root/look/look <<'END'
[ "$(readlink /proc/self/ns/cgroup)" = "$(cat /look/host)" ] && echo namespace=host || echo namespace=own
[ "$(cat /proc/self/cgroup)" = 0::/ ] && echo path=root || echo path=full
[ -d /sys/fs/cgroup/system.slice ] && echo sees=all || echo sees=own
mkdir "/sys/fs/cgroup$(busybox cut -d: -f3 /proc/self/cgroup)/child$$" 2>/dev/null && echo writes=yes || echo writes=no
END

# The first process looks, and then a process that is executed in the container.
main='sh /look/look >/tmp/new; busybox mv /tmp/new /tmp/first; exec sleep 9999'
second='until cat /tmp/first 2>/dev/null; do sleep 1; done; sh /look/look'

with_pod() {
	wherry apply -f - >&2 <<-END
		{apiVersion: v1, kind: Pod, metadata: {name: look-$1}, spec: {volumes: [{name: look, hostPath: {path: /root/look}}],
		 containers: [{name: main, image: "$image", command: [sh, -c, "$main"], securityContext: {privileged: $1},
		  volumeMounts: [{name: look, mountPath: /look}]}]}}
	END
	wherry wait --for=condition=Ready --timeout=4m "pod/look-$1" >&2
	wherry exec "look-$1" -- sh -c "$second"
}

with_compose() {
	cat >compose.yaml <<-END
		name: look-$1
		services: {main: {image: "$image", command: [sh, -c, "$main"], privileged: $1, volumes: ["/root/look:/look"]}}
	END
	wherry compose up -d --yes >&2
	wherry compose exec -T main sh -c "$second"
}

with_docker() {
	docker load -i images.tar >&2
	docker run -d --name "look-$1" --network=none --privileged="$1" -v /root/look:/look $image sh -c "$main" >&2
	docker exec "look-$1" sh -c "$second"
}

# cri METHOD REQUEST calls containerd as a kubelet does, and prints the strings of the response. ctr has other defaults.
cri() {
	tools/grpcurl -plaintext -proto api.proto -format text -d "${2//\'/\"}" unix:///run/containerd/containerd.sock \
		"runtime.v1.RuntimeService/$1" | cut -d '"' -f 2
}

with_containerd() {
	local security="linux {security_context {privileged: $1 namespace_options {network: NODE pid: CONTAINER}}}"
	local pod="metadata {name: 'look' namespace: 'default' uid: '$1'} $security" id
	ctr -n k8s.io images import images.tar >&2
	ctr -n k8s.io images tag --force $image "$(containerd config dump | grep -oP 'sandbox_image = "\K[^"]+')" >&2
	id=$(cri RunPodSandbox "config {$pod}")
	id=$(cri CreateContainer "pod_sandbox_id: '$id' sandbox_config {$pod} config {metadata {name: 'main'} image {image: '$image'}
		command: ['sh', '-c', '$main'] mounts {host_path: '/root/look' container_path: '/look'} $security}")
	cri StartContainer "container_id: '$id'" >&2
	printf %b "$(cri ExecSync "container_id: '$id' cmd: ['sh', '-c', '$second']")"
}

for privileged in false true; do
	"with_$1" $privileged | xargs echo "privileged=$privileged"
done

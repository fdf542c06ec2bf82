package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/hostguard"
)

// upstreamPrograms lists what the directory of -kubernetes must contain. The last three are CNI plug-ins.
const upstreamPrograms = "kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl etcd " +
	"containerd containerd-shim-runc-v2 runc bridge host-local loopback"

// benchConfig is the directory of the comparison's certificates and configuration, on both hosts.
const benchConfig = "/etc/bench/"

// kubeletSysctls returns the settings that a kubelet writes unless they have these values. They belong to no namespace.
func kubeletSysctls() map[string]string {
	return map[string]string{
		"vm/overcommit_memory": "1", "vm/panic_on_oom": "0", "kernel/panic": "10", "kernel/panic_on_oops": "1",
		"kernel/keys/root_maxkeys": "1000000", "kernel/keys/root_maxbytes": "25000000",
	}
}

// recordSysctls reads the machine's values of kubeletSysctls. The returned function fails if they have changed.
func recordSysctls() (check func() error, err error) {
	read := func() (string, error) {
		var all []string
		for _, name := range slices.Sorted(maps.Keys(kubeletSysctls())) {
			value, err := os.ReadFile("/proc/sys/" + name)
			if err != nil {
				return "", err
			}
			all = append(all, name+"="+strings.TrimSpace(string(value)))
		}
		return strings.Join(all, " "), nil
	}
	before, err := read()
	return func() error {
		after, err := read()
		if err == nil && after != before {
			return fmt.Errorf("the machine's settings have changed to %s: restore them with sysctl -w %s", after, before)
		}
		return err
	}, err
}

// isVisibleToHosts reports whether a path means the same in a testbed's host.
func isVisibleToHosts(path string) bool {
	return filepath.IsAbs(path) && !strings.HasPrefix(path, "/var/") && !strings.HasPrefix(path, "/run/")
}

// checkUpstream checks the directory of Kubernetes' programs.
func checkUpstream(dir string) error {
	if !isVisibleToHosts(dir) {
		return fmt.Errorf("KUBERNETES must be the absolute path of a directory outside /var and /run that has %s", upstreamPrograms)
	}
	for _, name := range strings.Fields(upstreamPrograms) {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("%w; bench/results.md says where to get the programs", err)
		}
	}
	return nil
}

// upstreamFiles returns the configuration of a Kubernetes on one node. It is tuned in Kubernetes' favour; see upstreamAbout.
func upstreamFiles(dir, pauseImage string) map[string]string {
	const client = "clientConnection: {kubeconfig: " + benchConfig + "admin.conf, qps: 5000, burst: 10000}\n"
	return map[string]string{
		"cni/pods.conflist": `{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
			"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
			"ipam": {"type": "host-local", "dataDir": "/run/ipam", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}`,
		"containerd.toml": fmt.Sprintf(`version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"] # it would create a directory in the machine's /opt
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = %q
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni.bin_dir = %q
cni.conf_dir = "%scni"
`, pauseImage, dir, benchConfig),
		"kubelet.yaml": `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: ` + benchConfig + `ca.crt}}
tlsCertFile: ` + benchConfig + `server.crt
tlsPrivateKeyFile: ` + benchConfig + `key.pem
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: /run/volume-plugins
protectKernelDefaults: true
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
makeIPTablesUtilChains: false
maxPods: 250
kubeAPIQPS: 5000
kubeAPIBurst: 10000
eventRecordQPS: 5000
eventBurst: 10000
registryPullQPS: 0
serializeImagePulls: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
`,
		"scheduler.yaml": client + `apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
leaderElection: {leaderElect: false}
`,
		"proxy.yaml": client + `apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
clusterCIDR: 10.244.0.0/16
oomScoreAdj: 0
nftables: {minSyncPeriod: 1ms}
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
`,
	}
}

const upstreamAbout = "Kubernetes has its rate limits raised to 5,000 requests a second, and runs without leader election, CoreDNS, " +
	"an overlay network, TLS to etcd and a system call filter. Wherry has its defaults, and so pauses for 3 s in a rollout."

// startUpstream starts Kubernetes from the programs in dir. Each program waits for what it needs, since it would back off otherwise.
func (s *system) startUpstream(ctx context.Context, dir string) {
	s.exec(ctx, hostguard.Command(kubeletSysctls())...)
	if ctx.Err() != nil {
		return
	}
	run := func(name, flags string) {
		flags = strings.NewReplacer("@", benchConfig, "$NODE", s.address).Replace(flags)
		s.spawn(ctx, dir, filepath.Join(dir, name), strings.Fields(flags)...)
	}
	run("containerd", "--config=@containerd.toml")
	run("etcd", "--data-dir=/var/lib/etcd --logger=zap --log-level=warn")
	s.retry(ctx, func() error {
		conn, err := s.bed.Dial(ctx, s.host, "tcp", "127.0.0.1:2379")
		if err != nil {
			return err
		}
		return conn.Close()
	})
	run("kube-apiserver", `--etcd-servers=http://127.0.0.1:2379 --advertise-address=$NODE --service-cluster-ip-range=10.96.0.0/16
		--tls-cert-file=@server.crt --tls-private-key-file=@key.pem --client-ca-file=@ca.crt --authorization-mode=Node,RBAC
		--enable-admission-plugins=NodeRestriction --service-account-issuer=https://kubernetes.default.svc
		--service-account-key-file=@key.pem --service-account-signing-key-file=@key.pem --kubelet-client-certificate=@admin.crt
		--kubelet-client-key=@key.pem --kubelet-preferred-address-types=InternalIP
		--max-requests-inflight=4000 --max-mutating-requests-inflight=2000`)
	s.connect(benchConfig + "admin.conf")
	s.retry(ctx, func() error { _, err := s.try(ctx, 0, "GET", "/readyz", ""); return err })
	run("kube-controller-manager", `--kubeconfig=@admin.conf --service-account-private-key-file=@key.pem --root-ca-file=@ca.crt
		--leader-elect=false --kube-api-qps=5000 --kube-api-burst=10000 --secure-port=0 --flex-volume-plugin-dir=/run/volume-plugins`)
	run("kube-scheduler", "--config=@scheduler.yaml --secure-port=0")
	run("kubelet", "--config=@kubelet.yaml --kubeconfig=@node.conf --node-ip=$NODE")
	run("kube-proxy", "--config=@proxy.yaml")
}

// upstreamVersions names the programs that are compared.
func (s *system) upstreamVersions(ctx context.Context, dir string) string {
	var all []string
	for _, name := range []string{"kube-apiserver", "etcd", "containerd", "runc"} {
		words := strings.Fields(s.exec(ctx, filepath.Join(dir, name), "--version"))
		if i := slices.IndexFunc(words, func(w string) bool { return strings.ContainsAny(w, "0123456789") }); i >= 0 {
			all = append(all, strings.Replace(name, "kube-apiserver", "Kubernetes", 1)+" "+strings.TrimPrefix(words[i], "v"))
		}
	}
	return strings.Join(all, ", ")
}

// upstreamCredentials returns the files of a CA, of the servers of the registry and of Kubernetes, and of Kubernetes' clients.
// All share one key, which exists only in the testbed.
func upstreamCredentials(node, nodeAddress, registryAddress string) (map[string]string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	files := map[string]string{"key.pem": string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))}
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true}
	for name, c := range map[string]*x509.Certificate{
		"ca":     ca,
		"server": {Subject: pkix.Name{CommonName: "server"}, IPAddresses: []net.IP{net.ParseIP(nodeAddress), net.ParseIP(registryAddress)}},
		"admin":  {Subject: pkix.Name{CommonName: "admin", Organization: []string{"system:masters"}}},
		"node":   {Subject: pkix.Name{CommonName: "system:node:" + node, Organization: []string{"system:nodes"}}},
	} {
		c.NotBefore = time.Now().Add(-time.Hour)
		c.NotAfter = time.Now().AddDate(1, 0, 0)
		der, signErr := x509.CreateCertificate(rand.Reader, c, ca, key.Public(), key)
		files[name+".crt"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
		err = errors.Join(err, signErr)
	}
	data := func(name string) string { return base64.StdEncoding.EncodeToString([]byte(files[name])) }
	for _, user := range []string{"admin", "node"} {
		files[user+".conf"] = fmt.Sprintf(`apiVersion: v1
kind: Config
current-context: k
contexts: [{name: k, context: {cluster: k, user: k}}]
clusters: [{name: k, cluster: {server: "https://%s:6443", certificate-authority-data: %s}}]
users: [{name: k, user: {client-certificate-data: %s, client-key-data: %s}}]
`, nodeAddress, data("ca.crt"), data(user+".crt"), data("key.pem"))
	}
	return files, err
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

// proxy is ingressd or a peer.
type proxy struct {
	name     string // of its processes
	port     int    // on the node
	bed      *ingressBed
	pod      *corev1.Pod
	pids     []int
	shims    []int     // the podshim that writes its log, if there is one
	resident []float64 // at the end of each round
}

// nginxCommon makes nginx stay in the foreground, and write only below its prefix.
const nginxCommon = `daemon off; user root; pid nginx.pid;
events { worker_connections 4096; }
http {
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  keepalive_requests 100000000;
`

// backendConfig takes the port.
const backendConfig = "master_process off; " + nginxCommon + "access_log off; sendfile on; tcp_nopush on; server { listen %d; root .; } }"

// nginxConfig takes the backend and the servers. Like ingress-nginx, it streams responses. Its buffer is as large as ingressd's.
const nginxConfig = "worker_processes auto; " + nginxCommon + `
  access_log nginx.log combined buffer=64k flush=1s;
  server_names_hash_max_size 8192;
  ssl_protocols TLSv1.3; ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;
  proxy_http_version 1.1; proxy_buffering off; proxy_buffer_size 128k; proxy_buffers 4 128k;
  proxy_set_header Connection ""; proxy_set_header Host $host; proxy_set_header X-Real-IP $remote_addr;
  proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Host $host;
  proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Forwarded-Proto $scheme;
  upstream backend { server %s; keepalive 256; keepalive_requests 100000000; }
%s}`

func nginxCommand(dir string) []string {
	return []string{"nginx", "-e", "stderr", "-p", dir, "-c", "nginx.conf"}
}

// startPeers starts nginx, and Traefik unless its path is empty.
func (d *ingressBed) startPeers(ctx context.Context, w *podWatch, backend *corev1.Pod, traefik string) error {
	type object = map[string]any
	address := fmt.Sprint(backend.Status.PodIP, ":", backendPort)
	files := map[string][]byte{}
	routers := object{}
	services := object{}
	var servers strings.Builder
	var certificates []object
	for i := range ingressHosts {
		name := fmt.Sprint("s", i)
		listen := fmt.Sprint(backendPort)
		router := object{"rule": "Host(`" + hostName(i) + "`)", "service": name}
		routers[name] = router
		services[name] = object{"loadBalancer": object{"servers": []object{{"url": "http://" + address}}}}
		if i == 0 {
			listen += " reuseport" // or one worker gets most connections
		}
		if d.keys != nil {
			files["key"] = d.keys.key
			files[name] = d.keys.chains[i]
			router["tls"] = object{}
			listen += " ssl; ssl_certificate_key key; ssl_certificate " + name
			certificates = append(certificates, object{"certFile": hostDir + "/" + name, "keyFile": hostDir + "/key"})
		}
		fmt.Fprintf(&servers, "server { listen %s; server_name %s; location / { proxy_pass http://backend; } }\n", listen, hostName(i))
	}
	files["nginx.conf"] = fmt.Appendf(nil, nginxConfig, address, &servers)
	if traefik != "" {
		config := object{"http": object{"routers": routers, "services": services}}
		if d.keys != nil {
			config["tls"] = object{"certificates": certificates}
		}
		var err error
		if files["traefik.yaml"], err = json.Marshal(config); err != nil {
			return err
		}
		if files["traefik"], err = os.ReadFile(traefik); err != nil { // a host does not see all directories of the machine
			return err
		}
	}
	for name, data := range files {
		if err := d.WriteFile("n1", hostDir+"/"+name, data, 0o700); err != nil {
			return err
		}
	}
	if err := d.startPeer(ctx, w, nginxCommand(hostDir)...); err != nil || traefik == "" {
		return err
	}
	return d.startPeer(ctx, w, hostDir+"/traefik", fmt.Sprint("--entrypoints.web.address=:", backendPort),
		"--providers.file.filename="+hostDir+"/traefik.yaml", "--providers.file.watch=false", "--global.checknewversion=false",
		"--accesslog.filepath="+hostDir+"/traefik.log", "--accesslog.bufferingsize=1000")
}

// startPeer runs a command on the node, in the network of a new pod that has a Service like ingressd's.
func (d *ingressBed) startPeer(ctx context.Context, w *podWatch, argv ...string) (err error) {
	p := &proxy{name: filepath.Base(argv[0]), port: 80 + len(d.proxies), bed: d}
	if p.pod, err = d.startSleeper(ctx, w, p.name); err != nil {
		return err
	}
	service := newService(p.name, p.name, p.port)
	service.Spec.Type = corev1.ServiceTypeLoadBalancer
	service.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
	if _, err := d.kube.CoreV1().Services(podNamespace).Create(ctx, service, metav1.CreateOptions{}); err != nil {
		return err
	}
	d.proxies = append(d.proxies, p)
	line := fmt.Sprintf("exec nsenter --net=%s %s >%s/%s.out 2>&1", podNetwork(p.pod), strings.Join(argv, " "), hostDir, p.name)
	d.peers.Go(func() { _, _ = d.Exec(ctx, "n1", "sh", "-c", line) }) // if the peer ends before the testbed, its requests fail
	return nil
}

// findProcesses finds a proxy's processes by their name and their network namespace.
func (d *ingressBed) findProcesses(ctx context.Context, p *proxy) error {
	node, err := d.Pid(ctx, "n1")
	if err != nil {
		return err
	}
	if p.pids, err = processesIn(fmt.Sprintf("/proc/%d/root%s", node, podNetwork(p.pod)), "net", p.name); err != nil {
		return err
	}
	if len(p.pids) == 0 {
		return fmt.Errorf("no process is named %s", p.name)
	}
	if p.name == routing.Name {
		parent, err := procNumber(p.pids[0], "status", "PPid:")
		p.shims = []int{int(parent)}
		return err
	}
	return nil
}

func (p *proxy) cpuTime() (time.Duration, error) {
	own, err := sumOver(p.pids, cpuTicks)
	shims, shimErr := sumOver(p.shims, cpuTicks)
	return time.Duration(own+shims) * 10 * time.Millisecond, errors.Join(err, shimErr)
}

// cpuTicks returns the user and system time of a process, in hundredths of a second.
func cpuTicks(pid int) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	user, err := strconv.ParseInt(fields[11], 10, 64)
	system, systemErr := strconv.ParseInt(fields[12], 10, 64)
	return user + system, errors.Join(err, systemErr)
}

func peakMemory(pid int) (int64, error) {
	kib, err := procNumber(pid, "status", "VmHWM:")
	return kib << 10, err
}

func sumOver(pids []int, measure func(pid int) (int64, error)) (sum int64, _ error) {
	for _, pid := range pids {
		measured, err := measure(pid)
		if err != nil {
			return 0, err
		}
		sum += measured
	}
	return sum, nil
}

package vm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// serveName is a command that answers HTTP requests on port 80 with the host name.
const serveName = `sh -c 'echo "hello from $(hostname)" >/tmp/index.html; exec busybox httpd -f -h /tmp'`

// get returns a command that prints the web page at an address and port. Debian's static wget crashes.
func get(at string) string {
	return fmt.Sprintf(`sh -c 'printf "GET / HTTP/1.0\r\n\r\n" | busybox nc -w 10 %s'`, at)
}

// visible returns the text that remains in a terminal.
func visible(out string) string {
	for _, r := range [][2]string{
		{`(?s)\x1b7.*?\x1b8`, ""}, // apt's status line
		{`.*\r\x1b\[K`, ""},       // an erased line
		{`\x1b\[[0-9;?]*[a-zA-Z]`, ""},
		{`\r+\n`, "\n"},
		{`.*\r`, ""},
	} {
		out = regexp.MustCompile(r[0]).ReplaceAllString(out, r[1])
	}
	return out
}

// types runs a command in a terminal, adds both to the screen, and returns the text that remains visible.
func (m *machine) types(screen *strings.Builder, line string) string {
	m.t.Helper()
	out, err := m.ssh(patience, "stty cols 120 rows 50; export TERM=xterm; "+line, "-tt")
	out = visible(out)
	fmt.Fprintf(screen, "root@%s:~# %s\n%s\n", m.name, line, out)
	if err != nil {
		m.t.Fatalf("%s: %s: %v", m.name, line, errors.Unwrap(err))
	}
	return out
}

// TestNewUser types the README's commands on two fresh machines, and logs the terminal's text.
func TestNewUser(t *testing.T) {
	l := newLAN(t)
	all := l.boot(stock, 2)
	first, second := all[0], all[1]
	var screen strings.Builder
	defer func() { t.Logf("the terminal:\n%s", &screen) }()

	first.types(&screen, install)
	join := joinLine.FindString(first.types(&screen, "wherry cluster create"))
	second.types(&screen, install)
	second.types(&screen, strings.TrimSpace(join))

	screen.WriteString("(These machines reach no registry, so the image comes from a file.)\n")
	first.types(&screen, "wherry image import images.tar")
	first.types(&screen, "wherry create deployment web --replicas=2 --image="+busyboxImage+" -- "+serveName)
	first.types(&screen, "wherry expose deployment web --port=80")
	first.types(&screen, "wherry create ingress web --rule='web.home.arpa/*=web:80'")

	first.run("wherry rollout status deployment web --timeout=9m")
	first.types(&screen, "wherry get pods -o wide")
	pod := first.run("wherry get pods --field-selector spec.nodeName=" + second.name + " -o 'jsonpath={.items[0].metadata.name}'")
	for _, m := range all {
		first.is(m.address(), "wherry get ingress web")
		curl := "curl -sS --noproxy '*' --max-time 20 --resolve web.home.arpa:80:" + m.address() + " http://web.home.arpa/"
		l.is("hello from "+pod, curl)
		fmt.Fprintf(&screen, "laptop$ %s\nhello from %s\n", curl, pod)
	}
	first.types(&screen, "wherry get ingress")
	first.types(&screen, "wherry get nodes -o wide")
}

// TestARM64 serves a page from a pod on an arm64 machine, with the package for arm64.
func TestARM64(t *testing.T) {
	deb := os.Getenv("WHERRY_PACKAGE_ARM64")
	if deb == "" {
		t.Skip("needs $WHERRY_PACKAGE_ARM64; `make suite NAME=vm` sets it")
	}
	dir := filepath.Join(images, debian12ARM)
	program, err := os.ReadFile(filepath.Join(dir, "kernel", "bin", "busybox"))
	if err != nil {
		t.Fatal(err)
	}
	spec, err := testimage.BusyboxSpec()
	if err != nil {
		t.Fatal(err)
	}
	spec.Arch = "arm64"
	for i, f := range spec.Layers[0] {
		if f.Name == "bin/busybox" {
			spec.Layers[0][i].Body = program
		}
	}
	busybox, err := testimage.Build(spec)
	if err != nil {
		t.Fatal(err)
	}
	payload, err := makePayload(t.Context(), t.TempDir(), deb, busybox)
	if err != nil {
		t.Fatal(err)
	}
	l := newLAN(t)
	m := l.boot(system{platform: debian12ARM, image: filepath.Join(dir, "stock.img"), payload: payload}, 1)[0]
	m.run(install)
	cluster(m, m)
	m.apply(webYAML(m, 30080))
	l.is("hello from web-vm1", get(m.address()+" 30080"))
	m.is("aarch64", "wherry exec web-vm1 -- uname -m")
	m.is("Seccomp:\t2", "wherry exec web-vm1 -- cat /proc/1/status") // podrun has the libseccomp for arm64
}

// webYAML returns the pod web-NODE, which runs serveName, and a service with the same name.
func webYAML(node *machine, nodePort int) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: web-%[1]s, labels: {app: web-%[1]s}}
spec:
  nodeName: %[1]s
  securityContext: {seccompProfile: {type: RuntimeDefault}}
  containers: [{name: main, image: %[2]q, command: [sh, -c, %[3]q]}]
---
apiVersion: v1
kind: Service
metadata: {name: web-%[1]s}
spec: {type: NodePort, selector: {app: web-%[1]s}, ports: [{port: 80, nodePort: %[4]d}]}
---`, node.name, busyboxImage, serveName, nodePort)
}

package vm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const giteaYAML = `
services:
  server:
    image: docker.gitea.com/gitea:1
    restart: always
    ports: ["3000:3000"]
    volumes: [./gitea:/data]
`

// writeReadmeFiles writes the package, and an archive with stand-ins for the README's images: the machines reach no registry.
func writeReadmeFiles(t *testing.T, dir string) error {
	busybox := harness.Must(testimage.Busybox())(t)
	standIn := func(script string) *testimage.Image {
		spec := testimage.Spec{Base: busybox, Env: []string{"PATH=/bin"}, Cmd: []string{"sh", "-c", script}, StopSignal: "SIGKILL"}
		return harness.Must(testimage.Build(spec))(t)
	}
	err := testimage.WriteFile(filepath.Join(dir, "images.tar"), testimage.WriteDocker, map[string]*testimage.Image{
		busyboxImage:               busybox,
		harness.HelloImage:         harness.Must(testimage.Hello())(t),
		"nginx:latest":             standIn(serveName),
		"docker.gitea.com/gitea:1": standIn("printf started. >>/data/index.html; exec busybox httpd -f -p 3000 -h /data"),
	})
	if err != nil {
		return err
	}
	return command(t.Context(), "cp", os.Getenv("WHERRY_PACKAGE"), dir)
}

// TestREADME types the README's first block on Debian 13 with firewalld and Docker at their defaults, and reboots. It also tries
// every address from every place, with a firewalld that was there before Wherry, and with one that comes later.
func TestREADME(t *testing.T) {
	l := newLAN(t)
	all := l.boot(withFiles(t, guarded, func(dir string) error { return writeReadmeFiles(t, dir) }), 2)
	c1, n1 := all[0], all[1]
	awaitServices := func() {
		for _, m := range all {
			m.is("<active active>", `echo "<"$(systemctl is-active firewalld docker)">"`)
			m.is("flags owner", "nft list table inet firewalld")
			// Docker looks for firewalld only once. If a slow firewalld has not answered then, it rejects the containers' connections.
			m.run("journalctl -b -u docker | grep -q Firewalld: || systemctl restart docker")
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(n1.try("sysctl net.ipv4.ip_forward; ip route; docker ps -a; nft list ruleset; journalctl -u docker -u firewalld -n 60"))
		}
	})
	awaitServices()
	n1.run(runContainers)
	checkDocker := func() {
		t.Helper()
		l.is("hello from docker", get(n1.address()+" 8080"))
		n1.is("1 packets received", "docker exec client ping -c 1 "+routerAddr)
	}
	checkDocker()
	t.Log("Docker works without Wherry")
	c1.run("mkdir gitea && echo '" + giteaYAML + "' >gitea/compose.yaml")
	curl := typeReadme(c1, n1)
	pod := c1.run("wherry get pods --field-selector spec.nodeName=" + n1.name + " -o 'jsonpath={.items[0].metadata.name}'")
	checkApplications := func(starts int) {
		l.is("hello from "+pod, "env -i timeout 20 "+curl) // without a proxy
		l.is(strings.Repeat("started.", starts), get(c1.address()+" 3000"))
		checkDocker()
		c1.is("1 packets received", "wherry exec "+pod+" -- ping -c 1 "+routerAddr)
		t.Log("the applications answer")
	}
	checkApplications(1)

	for _, m := range []*machine{n1, c1} {
		m.powerOff()
		m.powerOn()
	}
	awaitServices()
	checkApplications(2)

	reach := fixture.Reach{
		Admin:    c1.try,
		Client:   l.try,
		Nodes:    []string{c1.name, n1.name},
		Pool:     network + "200",
		Firewall: true,
		Patience: patience,
	}
	reach.Deploy(t)
	c1.run("wherry -n reach wait --for=condition=Ready --timeout=9m pod --all")
	reach.Check(t)

	t.Log("one firewalld reloads, and the other starts as if it were new")
	// A slow machine reloads for longer than the command waits.
	c1.run("firewall-cmd --reload || until firewall-cmd --state; do sleep 1; done")
	n1.run("systemctl stop firewalld && rm /etc/firewalld/policies/wherry-* && systemctl start firewalld")
	awaitServices()
	reach.Check(t)
	for _, m := range all {
		m.is("no problems", "wherry doctor")
	}
	t.Log(c1.try("wherry status"))

	c1.run("apt-get purge -y wherry")
	if ports := c1.run("firewall-cmd --list-ports && firewall-cmd --permanent --list-ports"); ports != "" {
		t.Errorf("a purge leaves the ports %q open", ports)
	}
}

// typeReadme types the commands for c1 and n1, with the real address and token. It returns the command for the user's computer.
func typeReadme(c1, n1 *machine) (last string) {
	t := c1.t
	_, block, _ := strings.Cut(string(harness.Must(os.ReadFile("../../README.md"))(t)), "```console\n")
	block, _, _ = strings.Cut(block, "```")
	var screen strings.Builder
	defer func() { t.Logf("the terminal:\n%s", &screen) }()
	for _, match := range regexp.MustCompile(`(?m)^(\w*)\$ (.*)$`).FindAllStringSubmatch(block, -1) {
		token := regexp.MustCompile(`wherry1\.\S+`).FindString(screen.String())
		last = strings.NewReplacer("192.168.1.10", c1.address(), "wherry1.…", token).Replace(match[2])
		switch match[1] {
		case "c1":
			c1.types(&screen, last)
		case "n1":
			n1.types(&screen, last)
		}
		if joinLine.MatchString(last) {
			c1.configure(slowNodes)
			c1.run("wherry image import images.tar")
		}
	}
	c1.run("wherry rollout status deployment web --timeout=9m")
	return last
}

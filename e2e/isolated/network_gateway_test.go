package isolated

import (
	"context"
	"crypto/sha1"
	"encoding/base64"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// The addresses of the manual's Gateways, on the testbed's network.
const (
	homeInternal = "10.99.9.248"
	homeExternal = "10.99.9.249"
)

// TestGateways runs the commands of docs/guides/gateways.md and of the guides that build on it, with the files of examples/gateways.
func TestGateways(t *testing.T) {
	b := newGatewayBed(t, "gateways")
	m := newGatewayManual(b)
	b.RunSteps([]fixture.GatewayStep{
		{Name: "manifests", Do: m.manifests},
		{Name: "home", Do: m.home},
		{Name: "authentication", Do: m.authentication},
		{Name: "canary and rollout", Do: m.canary},
		{Name: "status and why", Do: m.diagnosis},
	})
}

// gatewayManual is the text of the pages, and the directory in which their commands run.
type gatewayManual struct{ text, dir string }

// onTestbed replaces the addresses of the manual's network.
func onTestbed(text []byte) string { return strings.ReplaceAll(string(text), "192.168.1.", "10.99.9.") }

func newGatewayManual(b fixture.GatewayBed) gatewayManual {
	m := gatewayManual{dir: b.TempDir()}
	for _, page := range []string{"guides/gateways.md", "guides/authentication.md", "guides/gateway-canary.md", "reference/gateways.md"} {
		m.text += onTestbed(harness.Must(os.ReadFile("../../docs/" + page))(b.T))
	}
	chain, key, err := cert.GenerateSelfSignedCertKey("*.example.com", nil, nil)
	b.Must(err)
	b.Roots.AppendCertsFromPEM(chain)
	hash := sha1.Sum([]byte("secret"))
	files := map[string]string{
		"wildcard.crt": string(chain),
		"wildcard.key": string(key),
		"auth":         "ann:{SHA}" + base64.StdEncoding.EncodeToString(hash[:]) + "\n",
	}
	// As in IngressBed.rollouts, a busy machine must neither fail a probe nor use up a grace period.
	patient := strings.NewReplacer(
		"      containers:\n", "      terminationGracePeriodSeconds: 120\n      containers:\n",
		"readinessProbe:\n", "readinessProbe:\n          timeoutSeconds: 60\n",
	)
	for _, file := range harness.Must(filepath.Glob("../../examples/gateways/*.yaml"))(b.T) {
		files[filepath.Base(file)] = patient.Replace(onTestbed(harness.Must(os.ReadFile(file))(b.T)))
	}
	for name, text := range files {
		b.Must(os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
	}
	return m
}

// codeBlocks returns the contents of a text's blocks in one language.
func codeBlocks(text, language string) (blocks []string) {
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

// commands returns the wherry commands of a section as a script. The section must have count of them.
// A command continues on the indented lines that follow it.
func (m gatewayManual) commands(b fixture.GatewayBed, title string, count int) string {
	_, section, _ := strings.Cut(m.text, "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var commands []string
	for _, match := range regexp.MustCompile(`(?m)^\$ (wherry .*\n(?:  .*\n)*)`).FindAllStringSubmatch(section, -1) {
		commands = append(commands, match[1])
	}
	if len(commands) != count {
		b.Fatalf("the section %q has %d commands, want %d", title, len(commands), count)
	}
	return strings.Join(commands, "")
}

// run lifts the time limits that a busy machine can exceed: that of the installation, and client-go's 32 seconds for the
// OpenAPI documents, which the server builds at the first request.
func (m gatewayManual) run(b fixture.GatewayBed, commands string) string {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), 4*harness.Patience)
	defer cancel()
	const prelude = `cd "$0"; wherry() { command wherry --request-timeout=15m "$@"; }; `
	commands = strings.ReplaceAll(commands, "install-gateway-api", "install-gateway-api --timeout=10m")
	out, err := b.Within(ctx, testbed.Client, "", "sh", "-ec", prelude+commands, m.dir)
	b.Must(err)
	return out
}

// manifests checks that a manifest that names its file equals the file, and that the API accepts the others. The Compose
// file must yield the allow list that the page promises.
func (m gatewayManual) manifests(b fixture.GatewayBed) {
	var others []string
	for _, block := range codeBlocks(m.text, "yaml") {
		first, _, _ := strings.Cut(block, "\n")
		switch name, isFile := strings.CutPrefix(first, "# "); {
		case first == "services:":
			out := b.Wherry(block, "compose", "-p", "wiki", "-f", "-", "convert")
			if !strings.Contains(out, "allowlist-source-range: 10.99.9.0/24") {
				b.Errorf("the Compose file yields no allow list:\n%s", out)
			}
		case !isFile:
			others = append(others, block)
		case string(harness.Must(os.ReadFile(filepath.Join(m.dir, name)))(b.T)) != block:
			b.Errorf("the page differs from examples/gateways/%s", name)
		}
	}
	b.Wherry(strings.ReplaceAll(strings.Join(others, "---\n"), ", namespace: network}", "}"),
		"create", "--request-timeout=15m", "--dry-run=server", "-f", "-")
}

func (m gatewayManual) home(b fixture.GatewayBed) {
	if out := m.run(b, m.commands(b, "Prepare the cluster", 2)); strings.Count(out, " unchanged\n") != 10 {
		b.Errorf("the second installation of the definitions prints\n%s", out)
	}
	m.run(b, m.commands(b, "Create the Gateways", 4)+m.commands(b, "Publish the applications", 1))
	trustIngressCA(b)
	b.AnswersAt(homeInternal, "https://wiki.home.arpa/", "v1")
	b.AnswersAt(homeExternal, "https://blog.example.com/", "posts")
	b.AnswersAt(homeExternal, "http://blog.example.com/", "posts") // by the redirect
	if page, err := b.Get(fixture.Visit{From: testbed.Client, To: homeExternal, URL: "https://wiki.home.arpa/"}); err == nil {
		b.Errorf("the wiki answers at the external address: %s", page)
	}

	_, want, _ := strings.Cut(m.text, "$ wherry ingress list\n")
	want, _, _ = strings.Cut(want, "```")
	varying := regexp.MustCompile(` +|until \S+`)
	if got := b.Wherry("", "ingress", "list"); varying.ReplaceAllString(got, " ") != varying.ReplaceAllString(want, " ") {
		b.Errorf("wherry ingress list prints\n%s\nand the page has\n%s", got, want)
	}
	kubeconfig := b.Wherry("", "user", "add", "ann", "--role=view", "--namespace=default")
	b.Soon(testbed.Client, kubeconfig, "sh", "-c", "umask 077; cat >/run/ann")
	b.Says(testbed.Client, "network/internal   wiki.home.arpa/", "wherry", "--kubeconfig=/run/ann", "ingress", "list")
}

func (m gatewayManual) authentication(b fixture.GatewayBed) {
	m.run(b, m.commands(b, "Store the passwords", 1)+m.commands(b, "Protect an HTTPRoute", 1))
	b.AnswersAt(homeExternal, "https://photos.example.com/", "401 Unauthorized")
	b.AnswersAt(homeExternal, "https://ann:wrong@photos.example.com/", "401 Unauthorized")
	b.AnswersAt(homeExternal, "https://ann:secret@photos.example.com/", "albums")
}

// canary follows the canary, and then replaces the pod of the new version. From the promotion on, no request may fail.
func (m gatewayManual) canary(b fixture.GatewayBed) {
	wiki := fixture.Visit{From: testbed.Client, To: homeInternal, URL: "https://wiki.home.arpa/"}
	tester := wiki
	tester.Canary = "always"
	m.run(b, m.commands(b, "Start the canary", 3))
	awaitVersions(b.IngressBed, tester, "v2")
	awaitVersions(b.IngressBed, wiki, "v1")
	m.run(b, m.commands(b, "Send traffic to the canary", 1))
	awaitVersions(b.IngressBed, wiki, "v1 v2")
	b.Says(testbed.Client, "wiki:80 80%, wiki-next:80 20%", "wherry", "ingress", "list")
	answers, err := underLoad(b.IngressBed, []fixture.Visit{wiki}, func() {
		m.run(b, m.commands(b, "Switch to the new version", 3))
		awaitVersions(b.IngressBed, wiki, "v2")
		replacePods(b.IngressBed, "default", "deployment/wiki-next")
	})
	if err != nil || answers == 0 {
		b.Fatalf("%d answers during the promotion and the rollout, and these failures: %v", answers, err)
	}
}

// awaitReport waits until a command of wherry fails, and prints each of the texts.
func awaitReport(b fixture.GatewayBed, command string, texts ...string) {
	b.Helper()
	for _, text := range texts {
		b.Says(testbed.Client, text, "sh", "-c", "! wherry "+command)
	}
}

func (m gatewayManual) diagnosis(b fixture.GatewayBed) {
	b.Says(testbed.Client, "has no problem", "wherry", "why", "httproute/blog")
	b.Says(testbed.Client, "has no problem", "wherry", "why", "gateway/external", "-n", "network")
	b.Says(testbed.Client, `"*.example.com"`, "sh", "-c", "wherry status -o json || true")
	b.Wherry("", "scale", "deployment/blog", "--replicas=0")
	awaitReport(b, "why httproute/blog", "httproute default/blog: its Service blog does not answer", "→ deployment default/blog")
	awaitReport(b, "status", "deployment default/blog: ScaledToZero", "Affects httproute default/blog")
}

package walk

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/testbed"
)

// payloadFile has the random bytes that pass through containers.
const payloadFile = "payload"

func (u *call) chooseService() string { return u.app.writerOf(u.chooseClaim()).name }

// worked reports whether a command has succeeded. In an ideal step, it must.
func (u *call) worked(r result) bool {
	if u.isIdeal() {
		return u.must(r)
	}
	return r.ok()
}

// checkPayload checks the file that a successful command has written. No fault excuses a difference.
func (u *call) checkPayload(r result, file string) {
	want, err1 := os.ReadFile(filepath.Join(u.cluster.dir, payloadFile))
	got, err2 := os.ReadFile(filepath.Join(u.cluster.dir, file))
	if err := errors.Join(err1, err2); err != nil || !bytes.Equal(got, want) {
		u.fail(checkData, "a command has succeeded, but its %d bytes differ from the original %d (%v): %v", len(got), len(want), err, r)
	}
}

// pipeThrough passes the payload through a shell that a Compose command starts.
func (u *call) pipeThrough(command string) {
	file := u.app.newName(payloadFile)
	// Without exec, a fault would kill only the shell that redirects.
	r := u.shell("exec wherry compose -f %s %s -c 'echo first >&2; cat && echo last >&2' <%s >%s", u.app.file, command, payloadFile, file)
	if !u.worked(r) {
		return
	}
	u.checkPayload(r, file)
	if !strings.Contains(r.stderr, "first\nlast\n") {
		u.fail(checkData, "a command has succeeded, but its standard error is incomplete: %v", r)
	}
}

func composeRun(u *call) {
	if !u.isIdeal() { // if the file has another image, the service stops for a restore point
		u.disturb()
	}
	u.pipeThrough("run --rm -T --size 16Mi --entrypoint sh " + u.chooseService())
}

// composeExec starts a detached command as another user. The command goes on only after its client has ended.
func composeExec(u *call) {
	service := u.chooseService()
	file := u.app.newName("/tmp/user")
	if !u.worked(u.compose("exec -d -u web %s sh -c 'until [ -e %s.go ]; do sleep 1; done; id -u >%[2]s'", service, file)) {
		return
	}
	u.pipeThrough("exec -T " + service + " sh")
	r := u.compose("exec -T %s sh -c ': >%s.go; for i in $(seq 30); do grep -s . %[2]s && exit; sleep 1; done; false'", service, file)
	if u.worked(r) && r.stdout != "1000\n" {
		u.fail(checkData, "a command has not run as the user 1000: %v", r)
	}
}

func composeCopy(u *call) {
	file := u.app.newName(payloadFile)
	inside := u.chooseService() + ":/tmp/" + file
	if !u.worked(u.compose("cp %s %s", payloadFile, inside)) {
		return
	}
	if r := u.compose("cp %s %s", inside, file); u.worked(r) {
		u.checkPayload(r, file)
	}
}

// inService runs a script in a service. It is the walk's own look, so it is not recorded, and no fault kills it.
func (s *step) inService(service, script string) result {
	line := fmt.Sprintf("wherry compose -f %s exec -T %s sh -c '%s'", s.app.file, service, script)
	return s.cluster.execute(s.cluster.t.Context(), commandLimit, testbed.Client, line)
}

// restartProject restarts a project. Its services must stay the same containers, also over a fault.
func restartProject(u *call) {
	const identity = "cat /tmp/mark; hostname; ip -4 addr | grep inet"
	u.disturb()
	for _, w := range u.app.writers {
		before := u.inService(w.name, "echo "+u.app.newName("mark")+" >/tmp/mark || exit; "+identity)
		if u.worked(before) && u.exclusive {
			u.whenUp(func(r *recovery) { r.checkSameContainer(w.name, identity, before.stdout) })
		}
	}
	if u.choose("by", "restart", "start") == "restart" {
		u.compose("restart")
		return
	}
	u.compose("stop")
	u.compose("start")
}

// checkSameContainer checks that a script prints what it did before the step, unless the recovery has applied a changed file.
func (r *recovery) checkSameContainer(service, script, want string) {
	applied := slices.ContainsFunc(r.Commands, isComposeUp)
	if applied && r.before.revisionOf(service) != r.view.revisionOf(service) {
		return
	}
	var got result
	err := r.cluster.await(generous(stuckLimit), func() error {
		got = r.inService(service, script)
		return got.err
	})
	if err != nil || got.stdout != want {
		r.fail(checkData, "service %s has lost its file, its host name or its address: %v\nbefore:\n%s", service, got, want)
	}
}

// revisionOf returns the hash of the template that a Compose service runs, or "".
func (v *view) revisionOf(service string) string {
	for _, p := range v.pods {
		if p.Labels[projects.ServiceLabel] == service && podstate.Active(&p) {
			return p.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
		}
	}
	return ""
}

// homeDomain ends the names that composeHTTPS gives.
const homeDomain = ".home.arpa"

// composeHTTPS gives a service a new name with HTTPS, which replaces the project's former name.
func composeHTTPS(u *call) {
	service := u.chooseService()
	host := u.app.newName(service) + homeDomain
	u.sed(fmt.Sprintf(`/x-wherry-https/d; s/^  %s:$/&\n    x-wherry-https: %s/`, service, host))
	u.disturb() // a killed `up` has to be repeated
	if !u.worked(u.apply("")) || !u.exclusive {
		return
	}
	u.whenUp(func(r *recovery) {
		if err := r.cluster.await(generous(silenceLimit), func() error { return r.cluster.checkHTTPS(host) }); err != nil {
			r.fail(checkTruth, "`up` has succeeded and status has had no problem, but https://%s does not answer: %v", host, err)
		}
	})
}

// checkHTTPS returns an error unless a writer answers at a name, with a certificate of the cluster's own authority.
func (c *cluster) checkHTTPS(host string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), harness.Attempt)
	defer cancel()
	roots := x509.NewCertPool()
	if r := c.execute(ctx, commandLimit, testbed.Client, "wherry ingress ca"); !roots.AppendCertsFromPEM([]byte(r.stdout)) {
		return fmt.Errorf("no certificate from %v", r)
	}
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return c.bed.Dial(ctx, testbed.Client, network, bystanderNode+":443")
		},
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+host+"/ready", nil)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

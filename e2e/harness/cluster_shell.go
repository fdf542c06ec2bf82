package harness

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

// Sh runs a bash script on a host; it must succeed.
func (d *Cluster) Sh(host, script string) string {
	d.Helper()
	return strings.TrimSpace(d.On(host, "", "bash", "-ec", "exec 2>&1; cd /var/tmp; "+script))
}

// Prints runs a script on the client host. It must succeed, and print a match of a regular expression.
func (d *Cluster) Prints(want, script string) {
	d.Helper()
	if out := d.Sh(testbed.Client, script); !regexp.MustCompile(want).MatchString(out) {
		d.Fatalf("%s prints\n%s\nwithout %q", script, out, want)
	}
}

// Fails is like Prints for a command that must fail.
func (d *Cluster) Fails(want, command string) {
	d.Helper()
	d.Prints(want, "! "+command)
}

// Volume runs a command of `wherry volume`. It repeats the command only after an error with the awaited text.
func (d *Cluster) Volume(awaited string, args ...string) {
	d.Helper()
	testkit.Retry(d, Patience, Mentions(awaited), paced(d, func() error {
		_, err := d.Try(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
		return err
	}))
}

// Has waits until a pod reads the wanted content from a file on its claim.
func (d *Cluster) Has(pod, want string) {
	d.Helper()
	Eventually(d, func() error {
		out, err := d.Try(testbed.Client, "", "wherry", "exec", pod, "--", "cat", "/data/file")
		if err == nil && out != want+"\n" {
			err = fmt.Errorf("the volume of %s has %q, want %q", pod, out, want)
		}
		return err
	})
}

// AwaitProblem waits until a namespace has exactly one problem with a reason, or none if the reason is "".
func (d *Cluster) AwaitProblem(namespace, reason string) (p *wherryv1.Problem) {
	d.Helper()
	Eventually(d, func() error {
		var s wherryv1.GetStatusResponse
		out, failed := d.Try(testbed.Client, "", "wherry", "status", "-o", "json", "--namespace="+namespace)
		err := protojson.Unmarshal([]byte(out), &s)
		p = append(s.Problems, nil)[0]
		if err != nil || len(s.Problems) > 1 || p.GetReason() != reason || (failed == nil) != (p == nil) {
			time.Sleep(2 * time.Second) // some problems take minutes to appear
			return fmt.Errorf("want %q in namespace %q: %w\n%s", reason, namespace, errors.Join(err, failed), out)
		}
		return nil
	})
	return p
}

// Page starts `wherry ui`, and returns its address.
func (d *Cluster) Page(flags ...string) string {
	return regexp.MustCompile(`http://\S+`).FindString(d.Serve("/\n", nil, append([]string{"wherry", "ui"}, flags...)...).String())
}

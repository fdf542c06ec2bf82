package walk

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func isProject(_ *cluster, a *app) bool { return a.isCompose() }

var (
	createdPoint = regexp.MustCompile(`Restore point (\w+) .* Created`)
	wayBack      = regexp.MustCompile(`(?m)^  (wherry compose .* restore --to \w+)$`)
)

// undoComposeUpdate updates a project by `up`, and returns to the point before. After a failure, it runs the command that `up` prints.
func (u *call) undoComposeUpdate(broken bool) {
	before := map[*writer]int{} // the restore of one service may have left the versions apart
	for _, w := range u.app.writers {
		last, _, _ := w.state()
		before[w] = last.Version
	}
	u.edit(broken)
	r := u.shell("%s", applyCommand(u.app))
	made := captured(createdPoint, r.stderr)
	printed := captured(wayBack, r.stderr)
	explained := len(printed) > 0 && strings.Contains(r.stderr, "and is broken")
	switch {
	case broken && explained:
		r = u.shell("%s", printed[0])
	case !broken && r.ok() && len(made) > 0:
		r = u.compose("restore --to %s", made[0])
	case u.isIdeal():
		u.fail(checkRemedies, "an update lacks its restore point, or its failure lacks the log and the way back: %v", r)
	}
	if !u.isIdeal() { // a killed `up` has to be repeated
		u.disturb()
	} else if u.must(r) {
		u.change(func(i *intent) { i.restoredVersions = before })
	}
}

// writerImage returns the applications' program with a shell. Images of different releases differ only in the variable RELEASE.
func writerImage(release string) (*testimage.Image, error) {
	spec, err := testimage.BusyboxSpec()
	if err != nil {
		return nil, err
	}
	if spec.Base, err = testimage.Program("writer"); err != nil {
		return nil, err
	}
	spec.Entrypoint = []string{"/writer"}
	spec.Cmd = nil
	spec.Env = append(spec.Env, "RELEASE="+release)
	return testimage.Build(spec)
}

// release moves a tag in the registry to a new image, and returns the image's RELEASE.
func (u *call) release(tag string) string {
	name := u.app.newName("release")
	u.note(": push %s as %s/writer:%s", name, harness.RegistryHost, tag)
	image, err := writerImage(name)
	if err == nil {
		err = u.cluster.registry.Push("writer:"+tag, image)
	}
	if err != nil {
		u.fail(checkRest, "push an image: %v", err)
	}
	return name
}

// followTag lets a service follow a tag for one step, and moves the tag.
func followTag(u *call) {
	service := u.chooseService()
	tag := u.app.newName("stable")
	u.release(tag)
	u.edit(false)
	u.sed(fmt.Sprintf(`/^  %s:/,/labels:/{s|image: .*|image: %s/writer:%s|; s|labels:|&\n      wherry.dev/auto-update: digest|}`,
		service, harness.RegistryHost, tag))
	defer u.stopFollowing(tag)
	if !u.worked(u.apply("")) {
		u.disturb() // a killed `up` has to be repeated
		return
	}
	release := u.release(tag)
	if !u.worked(u.wherry("image outdated")) {
		return
	}
	limit := commandLimit // anything may postpone the update
	if u.isIdeal() {
		limit = generous(silenceLimit)
	}
	u.note("sleep %.0f", commandLimit.Seconds())
	err := u.cluster.await(limit, func() error {
		v := u.cluster.look(u.app)
		if !slices.ContainsFunc(v.workloads, func(w workload) bool { return w.hasDigest }) {
			return fmt.Errorf("no template has the digest of %s", release)
		}
		if r := u.inService(service, "echo $RELEASE"); r.stdout != release+"\n" {
			return fmt.Errorf("want %s from %v", release, r)
		}
		return nil
	})
	if err != nil && u.isIdeal() {
		u.fail(checkTruth, "service %s does not follow its tag: %v\n%v", service, err, u.wherry("image outdated"))
	}
}

// stopFollowing keeps an automatic update out of later steps, whose checks expect none. It deletes the tag too, because a restore may
// bring the label back.
func (u *call) stopFollowing(tag string) {
	u.edit(false)
	answer := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(u.cluster.t.Context(), http.MethodDelete, "/v2/writer/manifests/"+tag, nil)
	u.cluster.registry.ServeHTTP(answer, request)
	if answer.Code != http.StatusAccepted {
		u.fail(checkRest, "delete the tag %s: %d %s", tag, answer.Code, answer.Body)
	}
	u.whenUp(func(r *recovery) {
		r.disturb()
		r.worked(r.apply(""))
	})
}

package walk

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// plan is what `wherry restore` has printed.
type plan struct {
	copies []plannedCopy
	// The warnings name the claims that may be of another moment than the others, of another version than their pods, or empty.
	otherMoment, otherVersion, empty []string
}

// plannedCopy is the copy that a claim is to get. reported means that the claim has got it.
type plannedCopy struct {
	claim, name                    string
	isSnapshot, replaces, reported bool
}

var (
	planRow = regexp.MustCompile(`(?m)^  (\S+) +((?:backup|snapshot|volume|its) (former files|\S+)) .* ` +
		`(none|go to the trash|stay beside it) *$`)
	// asClaim makes the messages about a directory read like those about a claim.
	asClaim = strings.NewReplacer("directory "+directoryNode+":", "claim ", directoryNode+":/", "/",
		" service ", " deployment/") // and those of `compose restore` like those of `restore`

	warnsOfMoment = regexp.MustCompile(`Warning: (?:claim (\S+) of \S+ keeps its present data|the point lacks claim (\S+),|` +
		`no built-in workload uses claim (\S+) now|` +
		`the claims are of different moments: (\S+) is \S+ older than (\S+)|\S+ writes to (\S+) on its host, which does not return)`)
	warnsOfVersion = regexp.MustCompile(`Warning: (?:\S+ (?:is of another version|is \S+ older|may return in an earlier version) than ` +
		`the data|volume \S+ on node \S+ is in no restore point) of (?:claim|directory) (\S+),`)
	warnsOfEmpty = regexp.MustCompile(`Warning: claim (\S+) has no copy, and gets an empty volume`)

	cancelledClaims = regexp.MustCompile(`(?m)^(?:Restored|Not restored): (.*)`)
	claimSubject    = regexp.MustCompile(` restore (?:pvc|persistentvolumeclaim)/(\S+)`)
)

// captured returns the groups of all matches, as far as they are not empty.
func captured(pattern *regexp.Regexp, text string) (all []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, match[1:]...)
	}
	return slices.DeleteFunc(all, func(group string) bool { return group == "" })
}

func readPlan(r result) plan {
	r.stderr = asClaim.Replace(r.stderr)
	p := plan{
		otherMoment:  captured(warnsOfMoment, r.stderr),
		otherVersion: captured(warnsOfVersion, r.stderr),
		empty:        captured(warnsOfEmpty, r.stderr),
	}
	for _, row := range planRow.FindAllStringSubmatch(r.stdout, -1) {
		p.copies = append(p.copies, plannedCopy{
			claim:      row[1],
			name:       row[3],
			isSnapshot: strings.HasPrefix(row[2], "snapshot "),
			replaces:   row[4] != "none",
			reported:   strings.Contains(r.stdout, path.Join("/", row[1])+": restored "+row[2]+"\n"),
		})
	}
	return p
}

// interpretRestore records what a confirmed plan allows. The command prints its plan first, so a killed command allows no more.
func (s *step) interpretRestore(r result) {
	s.change(func(i *intent) { i.restores++ })
	if strings.Contains(r.line, "--cancel") {
		s.interpretCancel(r)
	}
	p := readPlan(r)
	s.checkPlan(r, p)
	if !strings.Contains(r.line, "--yes") || strings.Contains(r.stderr, "nothing was restored") {
		return
	}
	hasPoint := strings.Contains(r.line, "--to ")
	// Without a point, a claim must get its newest rows, unless something else has taken them away.
	if hasPoint || !s.exclusive || s.lostNode != "" || s.lostDirectory {
		for _, c := range p.copies {
			s.permit(permit{name: c.name, isSnapshot: c.isSnapshot, reported: c.reported}, c.claim)
		}
	}
	if hasPoint && len(p.copies) == 1 && claimSubject.MatchString(r.line) { // the user has chosen the moment of a single claim
		s.excuseMoment(p.copies[0].claim)
	}
	s.permit(permit{name: noData}, p.empty...)
	s.excuseMoment(p.otherMoment...)
	s.excuseVersion(p.otherVersion...)
}

// interpretCancel records that the user wants the claims of a restore as they are.
func (s *step) interpretCancel(r result) {
	if !s.faultless { // the answer may be lost
		s.excuse(s.app.data()...)
	}
	for _, list := range captured(cancelledClaims, asClaim.Replace(r.stdout)) {
		s.excuse(strings.Split(list, ", ")...)
	}
}

// checkPlan checks that a plan does no more than the command's flags allow.
func (s *step) checkPlan(r result, p plan) {
	setsBack := strings.Contains(r.stdout, "  Sets back: ")
	replaces := setsBack || slices.ContainsFunc(p.copies, func(c plannedCopy) bool { return c.replaces })
	if replaces && !strings.Contains(r.line, "--to ") {
		s.fail(checkData, "a restore without --to replaces something: %v", r)
	}
	writesObjects := setsBack || strings.Contains(r.stdout, "  Creates: ")
	onlyData := strings.Contains(r.line, "--data-only") || claimSubject.MatchString(r.line) || strings.Contains(r.line, hostDirectory)
	if writesObjects && onlyData {
		s.fail(checkData, "a restore of data changes objects: %v", r)
	}
}

func TestWarningExcusesOnlyWhatItNames(t *testing.T) {
	got := readPlan(result{
		stdout: `Plan for namespace shop:
  CLAIM    GETS              AS OF     NODE   PRESENT DATA
  orders   backup 0a1b2c3d   unknown   n1     go to the trash
  photos   volume pvc-1      unknown   n1     none
  /srv/a   its former files  unknown   n1     stay beside it
claim shop/orders: restored backup 0a1b2c3d
directory n1:/srv/a: restored its former files
`,
		stderr: `Warning: Flux manages deployment/shop, and may undo its restore: make the same change there
Warning: claim logs of deployment/shop keeps its present data, which are of a different moment
Warning: directory n1:/srv/b of deployment/shop keeps its present data, which are of a different moment
Warning: deployment/shop is of another version than the data of claim photos, which have run with main=shop:2
Warning: deployment/shop may return in an earlier version than the data of directory /srv/c, which stay
`,
	})
	want := plan{
		copies: []plannedCopy{
			{claim: "orders", name: "0a1b2c3d", replaces: true, reported: true},
			{claim: "photos", name: "pvc-1"},
			{claim: "/srv/a", name: formerFiles, replaces: true, reported: true},
		},
		otherMoment:  []string{"logs", "/srv/b"},
		otherVersion: []string{"photos", "/srv/c"},
	}
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(plan{}, plannedCopy{})); diff != "" {
		t.Errorf("the plan (-want +got):\n%s", diff)
	}
}

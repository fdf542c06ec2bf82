package problems

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// TestUndoIsAdvisedOnlyIfItWorks reports updates whose claim has kept its volume, or has got another volume.
func TestUndoIsAdvisedOnlyIfItWorks(t *testing.T) {
	const (
		failed = `{"data": true, "current": "web-1", "pinned": true, "update": {"id": "u", "from": "web-1", "to": "web-2",
"phase": "Running", "overdue": true, "obstacle": "a pod was Ready", "started": [0], "volumes": [%s]}}`
		reverted = `{"data": true, "current": "web-1", "pinned": true, "delay": {"revision": "web-0", "downgrade": true},
"last": {"id": "u", "from": "web-1", "to": "web-2", "started": [0], "volumes": [%s]}}`
		earlier = `{"data": true, "current": "web-2", "pinned": true, "delay": {"revision": "web-0", "downgrade": true, "earlier": true},
"last": {"id": "u", "from": "web-1", "to": "web-2", "started": [0], "volumes": [%s]}}`
		undeleted = `{"claim": "data", "name": "former", "snapshot": "s", "content": "c"}`
		lost      = "cannot return, because claim data has lost the volume"
		undo      = "restore deployment/web --to before-update"
	)
	for _, tt := range []struct{ name, record, volumes, cause, remedy string }{
		{"a failed update", failed, "", "not rolled back, because a pod was Ready", undo},
		{"a failed update after an undelete", failed, undeleted, lost, "describe deployment/web"},
		{"a reverted template", reverted, "", "is not in effect", undo},
		{"a reverted template after an undelete", reverted, undeleted, lost, "rollback-request=proceed:web-0"},
		{"a template from before the update", earlier, "", "No snapshot has that version's data", "rollback-request=proceed:web-0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var fault patch
			const manifest = "deployment: {metadata: {annotations: {wherry.dev/rollback-record: %q}}}"
			check(yaml.Unmarshal(fmt.Appendf(nil, manifest, fmt.Sprintf(tt.record, tt.volumes)), &fault))
			found := broken(t, fault).Problems(Everything, "")
			if len(found) != 1 {
				t.Fatalf("found %v, want one problem", found)
			}
			got := formatProblem(found[0])
			advisesUndo := strings.Contains(got, undo)
			if !strings.Contains(got, tt.cause) || !strings.Contains(got, tt.remedy) || advisesUndo != (tt.remedy == undo) {
				t.Errorf("the problem is\n%s\nwant the cause %q, and only the remedy %q", got, tt.cause, tt.remedy)
			}
		})
	}
}

// TestStuckRollbackWarnsOfDifferentMoments reports a rollback that has failed for one claim. Its remedy keeps each claim as it is.
func TestStuckRollbackWarnsOfDifferentMoments(t *testing.T) {
	const (
		manifest = "deployment: {metadata: {annotations: {wherry.dev/rollback-record: %q}}}"
		stuck    = `{"data": true, "current": "web-1", "pinned": true, "update": {"id": "u", "from": "web-1", "to": "web-2",
"phase": "Reverting", "problem": "no space left on device", "started": [0], "volumes": [%s]}}`
		warning = "the volumes may be of different moments"
	)
	for _, tt := range []struct {
		name, volumes string
		warns         bool
	}{
		{"the only claim", `{"claim": "data"}`, false},
		{"another claim has returned", `{"claim": "data"}, {"claim": "index", "reverted": true}`, true},
		{"another claim may still return", `{"claim": "data"}, {"claim": "index"}`, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var fault patch
			check(yaml.Unmarshal(fmt.Appendf(nil, manifest, fmt.Sprintf(stuck, tt.volumes)), &fault))
			found := broken(t, fault).Problems(Everything, "")
			if len(found) != 1 {
				t.Fatalf("found %v, want one problem", found)
			}
			got := formatProblem(found[0])
			if !strings.Contains(got, "rollback-request=proceed:u") || strings.Contains(got, warning) != tt.warns {
				t.Errorf("the problem is\n%s\nwant the remedy proceed, and the warning %q: %t", got, warning, tt.warns)
			}
		})
	}
}

package volumedata

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// Users paste commands with the names that a node has listed.
func TestNodeCannotChooseNames(t *testing.T) {
	var listed corev1.PersistentVolumeList
	err := json.Unmarshal([]byte(`{"items": [{"metadata": {"name": "../../configmaps/a"}}, {"metadata": {"name": "good"}}, {},
		{"metadata": {"name": "a$(reboot)"}}, {"metadata": {"name": "a@n2"}},
		{"metadata": {"name": "a"}, "spec": {"claimRef": {"name": "in-every-namespace"}}},
		{"metadata": {"name": "a"}, "spec": {"claimRef": {"name": "\u001b[2J"}}}]}`), &listed)
	if err != nil {
		t.Fatal(err)
	}
	if list, err := validOnly("n1", listed.Items); err == nil || len(list) != 1 || list[0].Name != "good" {
		t.Errorf("%d deleted volumes, %v", len(list), err)
	}
}

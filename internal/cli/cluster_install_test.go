package cli

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/upgrade"
)

func TestInstallFlags(t *testing.T) {
	tests := []struct{ args, want string }{
		{"--install --finish", "separate steps"},
		{"--install -o json", "--output does not work"},
		{"--install --timeout 0s", "--timeout must be"},
		{"--yes", "--yes needs --install"},
		{"--finish --skip n1", "--skip needs --install"},
	}
	for _, tt := range tests {
		c := &clusterCommands{clusterService{session: &session{console: newConsole(genericiooptions.NewTestIOStreamsDiscard())}}}
		cmd := c.upgrade()
		if err := cmd.ParseFlags(strings.Fields(tt.args)); err != nil {
			t.Fatal(err)
		}
		if err := cmd.PreRunE(cmd, nil); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.args, err, tt.want)
		}
	}
}

func TestUpgradeState(t *testing.T) {
	got := upgradeState(
		[]*wherryv1.Member{
			{Id: "a-1", Name: "a", Address: "[fd00::1]:7443", Leader: true, Voter: true, Reachable: true},
			{Id: "b-1", Name: "b", Address: "10.0.0.2:7443", Standby: true},
		},
		[]*wherryv1.ProgramVersion{{Name: "b"}, {Name: "a", Version: "v1"}},
		[]corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "n"}, Status: corev1.NodeStatus{
			Addresses: []corev1.NodeAddress{
				{Type: corev1.NodeHostName, Address: "elsewhere"},
				{Type: corev1.NodeInternalIP, Address: "10.0.0.3"},
				{Type: corev1.NodeInternalIP, Address: "fd00::3"},
			},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			NodeInfo:   corev1.NodeSystemInfo{KubeletVersion: "v2"},
		}}})
	want := upgrade.State{
		Members: []upgrade.Member{
			{ID: "a-1", Name: "a", Address: "fd00::1", Version: "v1", Leader: true, Voter: true, Reachable: true},
			{ID: "b-1", Name: "b", Address: "10.0.0.2", Standby: true},
		},
		Nodes: []upgrade.Node{{Name: "n", Address: "10.0.0.3", Version: "v2", Ready: true}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

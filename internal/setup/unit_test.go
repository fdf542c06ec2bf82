package setup

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// A test host cannot raise the limit above that of its machine, so this test reads the unit.
func TestContainersInheritNoLimitOnProcesses(t *testing.T) {
	unit, err := os.ReadFile("../../packaging/systemd/noded.service")
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(strings.Split(string(unit), "\n"), "LimitNPROC=infinity") {
		t.Error("noded.service lacks LimitNPROC=infinity: a pod could use up the processes of ingressd's user ID")
	}
}

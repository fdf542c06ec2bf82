package runc

import (
	"testing"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func TestContainerRetainsFewGroups(t *testing.T) {
	var rec shim.Record
	rec.Create.Launch.Config = []byte("{}")
	rec.Launched.Groups = make([]int, 5000)
	c, err := (&sandbox{}).fromRecord(rec)
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Groups) != runtime.MaxReportedGroups || cap(c.Groups) > 2*runtime.MaxReportedGroups {
		t.Errorf("the container has %d groups, in room for %d", len(c.Groups), cap(c.Groups))
	}
}
